// Stores and proves orders over HTTP: go run ./http URL COLLECTION, with the token in BLOCKDB_TOKEN.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"example.com/orders/receipts"
	"example.com/orders/rest"
)

type order struct {
	Cents int64 `json:"cents"`
}

// authorized adds the token to each request, and turns a problem document into an error.
type authorized struct{ token string }

func (a authorized) Do(request *http.Request) (*http.Response, error) {
	request.Header.Set("Authorization", "Bearer "+a.token)
	response, err := http.DefaultClient.Do(request)
	if err != nil || response.StatusCode < 400 {
		return response, err
	}
	defer response.Body.Close()
	return nil, fmt.Errorf("%s: %s", response.Status, must(io.ReadAll(response.Body)))
}

func main() {
	ctx := context.Background()
	orders := os.Args[2]
	db := must(rest.NewClientWithResponses(os.Args[1], rest.WithHTTPClient(authorized{os.Getenv("BLOCKDB_TOKEN")})))

	settings := rest.CreateCollectionJSONRequestBody{Name: orders, Revisions: new(true), IfNotExists: new(true)}
	must(db.CreateCollectionWithResponse(ctx, settings))

	// A request with the same Idempotency-Key returns the first result.
	first := rest.NewRecord{Key: new("o-1"), Document: must(json.Marshal(order{Cents: 100}))}
	once := rest.InsertRecordsParams{IdempotencyKey: new(orders + "/o-1")}
	for range 2 {
		record := must(db.InsertRecordsWithResponse(ctx, orders, &once, first)).JSON201
		fmt.Println("inserted", record.Key, "revision", record.Revision)
	}

	// An import passes over the records that are stored already.
	var lines strings.Builder
	for n := 1; n <= 3; n++ {
		fmt.Fprintf(&lines, `{"key": "o-%d", "document": {"cents": %d}}`+"\n", n, n*100)
	}
	body := strings.NewReader(lines.String())
	imported := must(db.ImportRecordsWithBodyWithResponse(ctx, orders, nil, "application/x-ndjson", body))
	fmt.Println("imported", imported.JSON200.Inserted)

	query := rest.FindRecordsRequest{
		Filter: &rest.Filter{"cents": rest.Filter{"$gte": 100}},
		Sort:   &[]string{"-cents"},
		Limit:  new(int64(2)),
		AsOf:   new(time.Now()),
	}
	for {
		page := must(db.FindRecordsWithResponse(ctx, orders, query)).JSON200
		var keys []string
		for _, record := range page.Records {
			keys = append(keys, record.Key)
		}
		fmt.Println("page", strings.Join(keys, " "))
		if query.Cursor = page.NextCursor; query.Cursor == nil {
			break
		}
	}

	changed := rest.Document(must(json.Marshal(order{Cents: 150})))
	results := must(db.TransactWithResponse(ctx, nil, []rest.Operation{
		{Op: rest.OperationOpPut, Collection: orders, Key: new("o-1"), Expect: new(int64(1)), Document: &changed},
		{Op: rest.OperationOpGet, Collection: orders, Key: new("o-9")},
	})).JSON200.Results
	fmt.Println("committed revision", *results[0].Revision, "and found o-9:", results[1] != nil)

	// The second feed continues after the last event of the first.
	cursor := follow(ctx, db, orders, "0", 2)
	follow(ctx, db, orders, cursor, 2)

	// A real auditor gets the key once, over a channel that the server does not control.
	keys := must(db.GetVerifierKeyWithResponse(ctx, &rest.GetVerifierKeyParams{Collection: &orders}))
	key, _, _ := strings.Cut(string(keys.Body), "\n")
	parts := must(db.GetReceiptWithResponse(ctx, orders, "o-1", nil)).JSON200
	receipt := receipts.Receipt{Leaf: parts.Leaf, Proof: parts.Proof, Body: *parts.Body, Salt: *parts.Salt}
	var proven order
	if err := receipt.Check(key, "o-1", &proven); err != nil {
		log.Fatal(err)
	}
	fmt.Println("proven: o-1 has", proven.Cents, "cents")
}

// follow prints count events after a cursor, and returns the cursor of the last one.
func follow(ctx context.Context, db *rest.ClientWithResponses, orders, cursor string, count int) string {
	// The method without "WithResponse" does not wait for the end of the body.
	response := must(db.FollowChanges(ctx, orders, &rest.FollowChangesParams{After: &cursor}))
	defer response.Body.Close()
	lines := bufio.NewReader(response.Body)
	for count > 0 {
		switch field, value, _ := strings.Cut(must(lines.ReadString('\n')), ": "); field {
		case "id":
			cursor = strings.TrimSpace(value)
		case "event":
			log.Fatal("the feed has failed: ", must(lines.ReadString('\n')))
		case "data":
			var record rest.Record
			if err := json.Unmarshal([]byte(value), &record); err != nil {
				log.Fatal(err)
			}
			fmt.Println("event", record.Key, "revision", record.Revision)
			count--
		}
	}
	return cursor
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
