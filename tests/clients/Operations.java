import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.File;
import java.nio.file.Files;
import java.security.GeneralSecurityException;
import java.time.OffsetDateTime;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.openapitools.client.api.DefaultApi;
import org.openapitools.client.model.*;

/** Runs the job of the guide, and then calls other operations. A client throws if it cannot read a result. */
public final class Operations {
  public static void main(String[] arguments) throws Exception {
    Orders.main(arguments);
    var db = Connection.open(arguments[0], System.getenv("BLOCKDB_TOKEN_FOR_ALL"));
    read(db, arguments[1]);
    prove(db, arguments[1]);
    write(db, arguments[1]);
  }

  private static void read(DefaultApi db, String name) throws Exception {
    var now = OffsetDateTime.now();
    equal(1, db.listCollections(name, null, null).getCollections().size());
    equal(3, db.scanRecords(name, null, null, null, null, null, null, null, now, null).getRecords().size());
    equal(3, lines(db.findRecordLines(name, new FindRecordsRequest())));
    equal(4, lines(db.exportTable(name, new ExportTableRequest())));
    equal(2, db.getHistory(name, "o-1", null, null).getRecords().size());
    equal(4, db.getAllChanges(name, null, null, null, null, null, null, null).getEvents().size());
    equal(3L, db.explainQuery(name, new FindRecordsRequest()).getRecordsFound());
    equal(3L, db.countRecords(name, new CountRecordsRequest().asOf(now)).getCount());
    equal(1, db.aggregateRecords(name, new Aggregate().sum(List.of("cents"))).getGroups().size());
    equal(3000L << 20, db.getStats().getMemoryBytesMax());
    db.getCollectionStats(name);
    db.describeFields(name);
    db.getCaller();
    db.listTokens(null, null);
    db.listRoles(null, null);
    db.getEncryption();
  }

  private static void prove(DefaultApi db, String name) throws Exception {
    equal(0, db.verifyCollection(name, new VerifyCollectionRequest()).getFaults().size());
    equal(32L, db.getTlogTile(name, 0L, "000.p/1").length());
    equal(16, db.getReceipt(name, "o-1", null, 1L, true, true).getSalt().length);
    db.getTrust(name);
    db.sealCollection(name);
    var key = db.getVerifierKey(name).strip();
    var origin = db.getCheckpoint(name).lines().findFirst().orElseThrow();
    var receipt = Files.readString(db.proveRecord(name, "o-1", null, null, null, null).toPath(), ISO_8859_1);
    for (var forged : List.of(receipt.replace("cents", "euros"), receipt.replace("o-1", "o-2"))) {
      try {
        Receipts.check(forged.getBytes(ISO_8859_1), key, origin, forged.contains("o-2") ? "o-2" : "o-1");
        throw new AssertionError("a forged receipt was accepted");
      } catch (GeneralSecurityException refusal) {
        equal(true, refusal.getMessage().startsWith("the receipt has a wrong"));
      }
    }
  }

  private static void write(DefaultApi db, String name) throws Exception {
    Map<String, Object> large = Map.of("cents", Long.MAX_VALUE);
    equal(large, db.putRecord(name, "a/b ä", large, null, "*", null, null).getDocument());
    var id = db.beginTransaction(null, null, null).getTransaction();
    var steps = List.of(Step.OpEnum.COUNT, Step.OpEnum.SCAN, Step.OpEnum.FIND, Step.OpEnum.AGGREGATE, Step.OpEnum.GET)
        .stream().map(op -> new Step().op(op).collection(name)).toList();
    steps.get(4).key("a/b ä");
    var results = db.operate(id, steps).getResults();
    equal(4L, results.get(0).getCount());
    equal(large, results.get(4).getDocument());
    db.commitTransaction(id);
    var unknown = Collections.singletonMap("cents", null);
    equal(unknown, db.putRecord(name, "unknown", unknown, null, null, null, null).getDocument());
    equal(1L, db.countRecords(name, new CountRecordsRequest().filter(unknown)).getCount());
    db.configureCollection(name, new ConfigureCollectionRequest().blockRecords(90L));
    db.createIndex(name, new CreateIndexRequest().name("by_cents").fields(List.of("cents")));
    db.setSchema(name, Map.of("type", "object"));
    var changed = db.configureCollection(name, new ConfigureCollectionRequest().description("orders"));
    equal(90L, changed.getSettings().getBlockRecords());
  }

  private static int lines(File file) throws Exception {
    return Files.readAllLines(file.toPath()).size();
  }

  private static void equal(Object expected, Object found) {
    if (!Objects.equals(expected, found)) {
      throw new AssertionError("expected " + expected + ", found " + found);
    }
  }
}
