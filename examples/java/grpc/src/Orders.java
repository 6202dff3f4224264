import blockdb.v1.*;
import blockdb.v1.BlockDBGrpc.BlockDBBlockingV2Stub;
import com.google.protobuf.ByteString;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.Metadata;
import io.grpc.TlsChannelCredentials;
import io.grpc.stub.MetadataUtils;
import java.net.URI;
import java.security.SecureRandom;
import java.util.List;

/** Stores and proves orders over gRPC. The arguments are a URL and a collection. */
final class Orders {
  static void main(String[] arguments) throws Exception {
    var url = URI.create(arguments[0]);
    var security = url.getScheme().equals("http") ? InsecureChannelCredentials.create() : TlsChannelCredentials.create();
    var headers = new Metadata();
    var text = Metadata.ASCII_STRING_MARSHALLER;
    headers.put(Metadata.Key.of("authorization", text), "Bearer " + System.getenv("BLOCKDB_TOKEN"));
    headers.put(Metadata.Key.of("blockdb-documents", text), "json");
    var channel = Grpc.newChannelBuilder(url.getAuthority(), security)
        .intercept(MetadataUtils.newAttachHeadersInterceptor(headers))
        .build();
    try {
      run(BlockDBGrpc.newBlockingV2Stub(channel), arguments[1]);
    } finally {
      channel.shutdownNow();
    }
  }

  private static void run(BlockDBBlockingV2Stub db, String orders) throws Exception {
    var declaration = CreateCollectionRequest.newBuilder().setCollection(orders).setIfNotExists(true);
    db.createCollection(declaration.setSettings(document("{\"revisions\": true}")).build());

    // A request with the same id returns the first result.
    var lane = new byte[16];
    new SecureRandom().nextBytes(lane);
    var id = RequestId.newBuilder().setLane(ByteString.copyFrom(lane)).setNumber(1);
    var insert = InsertRequest.newBuilder().setCollection(orders).setItem(order(1)).setRequest(id).build();
    for (int attempt = 0; attempt < 2; attempt++) {
      var record = db.insert(insert);
      IO.println("inserted " + record.getKey() + " revision " + record.getRevision());
    }

    IO.println("imported " + importItems(db, orders, List.of(order(1), order(2), order(3))).getInserted());

    var filter = document("{\"cents\": {\"$gte\": 100}}");
    var query = FindRequest.newBuilder().setCollection(orders).setFilter(filter).addSort("-cents");
    var request = FindPageRequest.newBuilder().setQuery(query).setLimit(2);
    Page page;
    do {
      page = db.findPage(request.build());
      var keys = page.getRecordsList().stream().map(record -> record.getKey()).toList();
      IO.println("page " + String.join(" ", keys));
      request.setCursor(page.getNextCursor());
    } while (page.hasNextCursor());

    var tx = db.begin(BeginRequest.getDefaultInstance()).getTransaction();
    var put = PutRequest.newBuilder().setTransaction(tx).setCollection(orders).setKey("o-1");
    db.put(put.setDocument(document("{\"cents\": 150}")).build());
    var other = db.get(GetRequest.newBuilder().setTransaction(tx).setCollection(orders).setKey("o-9").build());
    var written = db.commit(CommitRequest.newBuilder().setTransaction(tx).build()).getRecords(0);
    IO.println("committed revision " + written.getRevision() + " and found o-9: " + other.hasRecord());

    // The second feed continues after the last event of the first.
    var cursor = follow(db, orders, "0", 2);
    follow(db, orders, cursor, 2);

    // A real auditor gets the key once, over a channel that the server does not control.
    var key = db.verifierKey(Empty.getDefaultInstance()).getLines().lines().findFirst().orElseThrow();
    var origin = db.origin(CollectionRequest.newBuilder().setCollection(orders).build()).getOrigin();
    var receipt = db.prove(ProveRequest.newBuilder().setCollection(orders).setKey("o-1").build()).getReceipt();
    var proven = Receipts.check(receipt.toByteArray(), key, origin, "o-1");
    IO.println("proven: o-1 has " + proven.get("cents") + " cents");
  }

  /** Inserts the items that are not stored yet. */
  private static BulkResult importItems(BlockDBBlockingV2Stub db, String orders, List<Item> items) throws Exception {
    var options = InsertManyOptions.newBuilder().setCollection(orders).setSkipIdentical(true);
    var call = db.insertMany();
    call.write(InsertManyRequest.newBuilder().setOptions(options).addAllItems(items).build());
    call.halfClose();
    var progress = call.read();
    while (!progress.getDone()) {
      progress = call.read();
    }
    return progress.getResult();
  }

  /** Prints {@code count} events after a cursor, and returns the cursor of the last one. */
  private static String follow(BlockDBBlockingV2Stub db, String orders, String cursor, int count) throws Exception {
    var feed = db.feed(FeedRequest.newBuilder().setCollection(orders).setCursor(cursor).setFollow(true).build());
    while (true) {
      for (var event : feed.read().getEventsList()) {
        IO.println("event " + event.getRecord().getKey() + " revision " + event.getRecord().getRevision());
        if (--count == 0) {
          feed.cancel("enough events", null);
          return event.getCursor();
        }
      }
    }
  }

  private static Item order(int number) {
    return Item.newBuilder().setKey("o-" + number).setDocument(document("{\"cents\": " + number * 100 + "}")).build();
  }

  private static Document document(String json) {
    return Document.newBuilder().setJson(json).build();
  }
}
