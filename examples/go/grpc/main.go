// Stores and proves orders over gRPC: go run ./grpc URL COLLECTION, with the token in BLOCKDB_TOKEN.
package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"log"
	"os"
	"strings"

	pb "example.com/orders/blockdb/v1"
	"example.com/orders/receipts"
	"github.com/fxamacker/cbor/v2"
	"golang.org/x/mod/sumdb/note"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

func main() {
	scheme, address, _ := strings.Cut(os.Args[1], "://")
	security := credentials.NewTLS(nil)
	if scheme == "http" {
		security = insecure.NewCredentials()
	}
	connection := must(grpc.NewClient(address, grpc.WithTransportCredentials(security)))
	defer connection.Close()
	db := pb.NewBlockDBClient(connection)
	ctx := metadata.AppendToOutgoingContext(context.Background(),
		"authorization", "Bearer "+os.Getenv("BLOCKDB_TOKEN"), "blockdb-documents", "json")
	orders := os.Args[2]

	settings := document(`{"revisions": true}`)
	must(db.CreateCollection(ctx, &pb.CreateCollectionRequest{Collection: orders, Settings: settings, IfNotExists: true}))

	// A request with the same id returns the first result.
	id := &pb.RequestId{Lane: make([]byte, 16), Number: 1}
	must(rand.Read(id.Lane))
	for range 2 {
		record := must(db.Insert(ctx, &pb.InsertRequest{Collection: orders, Item: order(1), Request: id}))
		fmt.Println("inserted", record.Key, "revision", record.Revision)
	}

	fmt.Println("imported", importItems(ctx, db, orders, order(1), order(2), order(3)).Inserted)

	query := &pb.FindRequest{Collection: orders, Filter: document(`{"cents": {"$gte": 100}}`), Sort: []string{"-cents"}}
	request := &pb.FindPageRequest{Query: query, Limit: 2}
	for {
		page := must(db.FindPage(ctx, request))
		var keys []string
		for _, record := range page.Records {
			keys = append(keys, record.Key)
		}
		fmt.Println("page", strings.Join(keys, " "))
		if request.Cursor = page.NextCursor; request.Cursor == nil {
			break
		}
	}

	tx := must(db.Begin(ctx, &pb.BeginRequest{})).Transaction
	must(db.Put(ctx, &pb.PutRequest{Transaction: &tx, Collection: orders, Key: "o-1", Document: document(`{"cents": 150}`)}))
	other := must(db.Get(ctx, &pb.GetRequest{Transaction: &tx, Collection: orders, Key: "o-9"}))
	written := must(db.Commit(ctx, &pb.CommitRequest{Transaction: tx})).Records
	fmt.Println("committed revision", written[0].Revision, "and found o-9:", other.Record != nil)

	// The second feed continues after the last event of the first.
	cursor := follow(ctx, db, orders, "0", 2)
	follow(ctx, db, orders, cursor, 2)

	var receipt receipts.Receipt
	if err := cbor.Unmarshal(must(db.Prove(ctx, &pb.ProveRequest{Collection: orders, Key: "o-1"})).Receipt, &receipt); err != nil {
		log.Fatal(err)
	}
	var proven struct{ Cents int64 }
	if err := receipt.Check(verifierKey(ctx, db, orders), "o-1", &proven); err != nil {
		log.Fatal(err)
	}
	fmt.Println("proven: o-1 has", proven.Cents, "cents")
}

// importItems inserts the items that are not stored yet.
func importItems(ctx context.Context, db pb.BlockDBClient, orders string, items ...*pb.Item) *pb.BulkResult {
	stream := must(db.InsertMany(ctx))
	options := &pb.InsertManyOptions{Collection: orders, SkipIdentical: true}
	// After io.EOF, Recv returns the server's error.
	if err := stream.Send(&pb.InsertManyRequest{Options: options, Items: items}); err != nil && err != io.EOF {
		log.Fatal(err)
	}
	if err := stream.CloseSend(); err != nil {
		log.Fatal(err)
	}
	for {
		if progress := must(stream.Recv()); progress.Done {
			return progress.Result
		}
	}
}

// follow prints count events after a cursor, and returns the cursor of the last one.
func follow(ctx context.Context, db pb.BlockDBClient, orders, cursor string, count int) string {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	scope := &pb.FeedRequest_Collection{Collection: orders}
	feed := must(db.Feed(ctx, &pb.FeedRequest{Scope: scope, Cursor: &cursor, Follow: true}))
	for {
		for _, event := range must(feed.Recv()).Events {
			fmt.Println("event", event.Record.Key, "revision", event.Record.Revision)
			if count--; count == 0 {
				return event.Cursor
			}
		}
	}
}

// verifierKey returns the key of the database under the name of a collection's log.
// A real auditor gets it once, over a channel that the server does not control.
func verifierKey(ctx context.Context, db pb.BlockDBClient, orders string) string {
	line, _, _ := strings.Cut(must(db.VerifierKey(ctx, &pb.Empty{})).Lines, "\n")
	typeAndKey := must(base64.StdEncoding.DecodeString(strings.SplitN(line, "+", 3)[2]))
	origin := must(db.Origin(ctx, &pb.CollectionRequest{Collection: orders})).Origin
	return must(note.NewEd25519VerifierKey(origin, typeAndKey[1:]))
}

func order(n int) *pb.Item {
	return &pb.Item{Key: new(fmt.Sprint("o-", n)), Document: document(fmt.Sprintf(`{"cents": %d}`, n*100))}
}

func document(json string) *pb.Document {
	return &pb.Document{Form: &pb.Document_Json{Json: json}}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
