// Sends the statements of Grafana's PostgreSQL data source, with both drivers that its releases use: pgx and lib/pq.
// The argument is a connection string. The password is in PGPASSWORD.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
)

// The condition with which the query editor finds the schemas in the search path.
const inSearchPath = `quote_ident(table_schema) IN (
  SELECT CASE WHEN trim(s[i]) = '"$user"' THEN user ELSE trim(s[i]) END
  FROM generate_series(
      array_lower(string_to_array(current_setting('search_path'),','),1),
      array_upper(string_to_array(current_setting('search_path'),','),1)
    ) as i,
    string_to_array(current_setting('search_path'),',') s
  )`

const tables = `SELECT CASE WHEN ` + inSearchPath + ` THEN quote_ident(table_name)
    ELSE quote_ident(table_schema) || '.' || quote_ident(table_name) END AS "table"
  FROM information_schema.tables
  WHERE quote_ident(table_schema) NOT IN ('information_schema', 'pg_catalog', '_timescaledb_cache')
  ORDER BY CASE WHEN ` + inSearchPath + ` THEN 0 ELSE 1 END, 1`

const columns = `SELECT quote_ident(column_name) AS "column", data_type AS "type"
  FROM information_schema.columns
  WHERE CASE WHEN array_length(parse_ident('events'),1) = 2
    THEN quote_ident(table_schema) = (parse_ident('events'))[1]
      AND quote_ident(table_name) = (parse_ident('events'))[2]
    ELSE quote_ident(table_name) = 'events' AND ` + inSearchPath + ` END`

// SELECT $__timeGroupAlias(at,1d), state AS metric, sum(cents) FROM events WHERE $__timeFilter(at) GROUP BY 1, 2 ORDER BY 1, 2
const series = `SELECT floor(extract(epoch from at)/86400)*86400 AS "time", state AS metric, sum(cents)
  FROM events WHERE at BETWEEN '2026-03-01T00:00:00Z' AND '2026-03-02T23:59:59.999Z' GROUP BY 1, 2 ORDER BY 1, 2`

var statements = []string{
	`SELECT current_setting('server_version_num')::int/100 as version`,
	`SELECT extversion FROM pg_extension WHERE extname = 'timescaledb'`,
	tables,
	columns,
	series,
	`SELECT at AS "time", cents FROM events WHERE at BETWEEN '2026-03-02T00:00:00Z' AND '2026-03-02T23:59:59.999Z' ORDER BY 1`,
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// The types and the rows of a result, on one line.
func result(db *sql.DB, statement string) string {
	rows, err := db.Query(statement)
	must(err)
	types, err := rows.ColumnTypes()
	must(err)
	var words []string
	values := make([]any, len(types))
	targets := make([]any, len(types))
	for i, column := range types {
		words = append(words, column.Name()+":"+column.DatabaseTypeName())
		targets[i] = &values[i]
	}
	for rows.Next() {
		must(rows.Scan(targets...))
		words = append(words, "|")
		for _, value := range values {
			switch value := value.(type) {
			case []byte:
				words = append(words, string(value))
			case float64:
				words = append(words, fmt.Sprintf("%.0f", value))
			case time.Time:
				words = append(words, value.UTC().Format(time.RFC3339Nano))
			default:
				words = append(words, fmt.Sprint(value))
			}
		}
	}
	must(rows.Err())
	return strings.Join(words, " ")
}

func main() {
	for _, driver := range []string{"pgx", "postgres"} {
		db, err := sql.Open(driver, os.Args[1])
		must(err)
		must(db.Ping())
		for _, statement := range statements {
			fmt.Println(result(db, statement))
		}
		must(db.Close())
	}
	// With pgx, Grafana sends the queries of panels as simple queries.
	connection, err := pgx.Connect(context.Background(), os.Args[1])
	must(err)
	results, err := connection.PgConn().Exec(context.Background(), series).ReadAll()
	must(err)
	fmt.Printf("%s %s\n", results[0].CommandTag, results[0].Rows)
	must(connection.Close(context.Background()))
}
