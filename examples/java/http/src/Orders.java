import java.nio.file.Files;
import java.util.List;
import java.util.Map;
import org.openapitools.client.ApiException;
import org.openapitools.client.api.DefaultApi;
import org.openapitools.client.model.CreateCollectionRequest;
import org.openapitools.client.model.FindRecordsRequest;
import org.openapitools.client.model.NewRecord;
import org.openapitools.client.model.Operation;
import org.openapitools.client.model.Operation.OpEnum;
import org.openapitools.client.model.Record;

/** Stores and proves orders over HTTP. The arguments are a URL and a collection. */
final class Orders {
  static void main(String[] arguments) throws Exception {
    var db = Connection.open(arguments[0], System.getenv("BLOCKDB_TOKEN"));
    var orders = arguments[1];

    db.createCollection(new CreateCollectionRequest().name(orders).revisions(true).ifNotExists(true));

    // A request with the same Idempotency-Key returns the first result.
    var first = new NewRecord().key("o-1").document(Map.of("cents", 100));
    for (int attempt = 0; attempt < 2; attempt++) {
      var record = db.insertRecords(orders, first, orders + "/o-1");
      IO.println("inserted " + record.getKey() + " revision " + record.getRevision());
    }

    // An import passes over the records that are stored already.
    var lines = """
        {"key": "o-1", "document": {"cents": 100}}
        {"key": "o-2", "document": {"cents": 200}}
        {"key": "o-3", "document": {"cents": 300}}
        """;
    IO.println("imported " + db.importRecords(orders, lines, null, null, null).getInserted());

    Map<String, Object> filter = Map.of("cents", Map.of("$gte", 100));
    var query = new FindRecordsRequest().filter(filter).sort(List.of("-cents")).limit(2L);
    do {
      var page = db.findRecords(orders, query);
      var keys = page.getRecords().stream().map(Record::getKey).toList();
      IO.println("page " + String.join(" ", keys));
      query.cursor(page.getNextCursor());
    } while (query.getCursor() != null);

    var operations = List.of(
        new Operation().op(OpEnum.PUT).collection(orders).key("o-1").expect(1L).document(Map.of("cents", 150)),
        new Operation().op(OpEnum.GET).collection(orders).key("o-9"));
    var results = db.transact(operations, null, null, null, null).getResults();
    IO.println(
        "committed revision " + results.getFirst().getRevision() + " and found o-9: " + (results.get(1) != null));

    // The second call continues after the last event of the first.
    var cursor = readChanges(db, orders, "0", 2);
    readChanges(db, orders, cursor, 2);

    // A real auditor gets the key once, over a channel that the server does not control.
    var key = db.getVerifierKey(orders).lines().findFirst().orElseThrow();
    var origin = key.substring(0, key.indexOf('+'));
    var file = db.proveRecord(orders, "o-1", null, null, null, null).toPath();
    var proven = Receipts.check(Files.readAllBytes(file), key, origin, "o-1");
    Files.delete(file);
    IO.println("proven: o-1 has " + proven.get("cents") + " cents");
  }

  /** Prints up to {@code count} changes after a cursor, and returns the cursor of the last one. */
  private static String readChanges(DefaultApi db, String orders, String cursor, long count) throws ApiException {
    for (var record : db.getChanges(orders, cursor, null, count, null, null, null, null).getRecords()) {
      IO.println("event " + record.getKey() + " revision " + record.getRevision());
      cursor = record.getCursor();
    }
    return cursor;
  }
}
