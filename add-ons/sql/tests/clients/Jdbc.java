// Uses the port with the JDBC driver of PostgreSQL, also with the calls with which Metabase reads a catalogue.
// The argument is the URL. The password is in PGPASSWORD.

import java.math.BigDecimal;
import java.sql.*;
import java.time.Instant;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.List;

public class Jdbc {
    static void check(Object found, Object expected) {
        if (!expected.equals(found)) throw new AssertionError("expected " + expected + ", found " + found);
    }

    static String rows(ResultSet result, String... columns) throws SQLException {
        List<String> values = new ArrayList<>();
        while (result.next()) for (String column : columns) values.add(result.getString(column));
        return String.join(" ", values);
    }

    static void catalogue(DatabaseMetaData data) throws SQLException {
        check(data.getDatabaseMajorVersion(), 16);
        check(rows(data.getSchemas(), "TABLE_SCHEM"), "information_schema pg_catalog public");
        String[] types = {"TABLE", "PARTITIONED TABLE", "VIEW", "FOREIGN TABLE", "MATERIALIZED VIEW"};
        check(rows(data.getTables(null, "public", "%", types), "TABLE_NAME", "TABLE_TYPE"), "events TABLE");
        check(rows(data.getColumns(null, "public", "events", null), "COLUMN_NAME", "TYPE_NAME"),
            "_key text _seq int8 _time timestamptz _revision int8 _actor text _transaction text at timestamptz "
                + "cents int8 rate float8 rush bool ship text state text tags text user text _document text");
        check(rows(data.getPrimaryKeys(null, "public", "events"), "COLUMN_NAME"), "");
        check(rows(data.getImportedKeys(null, "public", "events"), "FKCOLUMN_NAME"), "");
    }

    static void prepared(Connection connection) throws SQLException {
        PreparedStatement statement = connection.prepareStatement(
            "select _key, cents, at, rate from events where cents > ? and at >= ? and at < ? and state = ? and rate < ?");
        // After five runs, the driver names the statement and uses binary values.
        for (int run = 0; run < 8; run++) {
            statement.setInt(1, 100);
            statement.setTimestamp(2, Timestamp.from(Instant.parse("2026-03-01T23:30:00Z")));
            statement.setObject(3, LocalDate.parse("2026-03-03"));
            statement.setString(4, "paid");
            statement.setBigDecimal(5, new BigDecimal("1.75"));
            ResultSet result = statement.executeQuery();
            check(result.next(), true);
            check(result.getString("_key") + " " + result.getLong("cents") + " " + result.getDouble("rate"), "k1 800 1.5");
            check(result.getTimestamp("at").toInstant(), Instant.parse("2026-03-01T23:30:00Z"));
            check(result.getMetaData().getColumnTypeName(2), "int8");
            check(result.next(), false);
        }
    }

    public static void main(String[] arguments) throws SQLException {
        try (Connection connection = DriverManager.getConnection(arguments[0], "ada", System.getenv("PGPASSWORD"))) {
            check(connection.isValid(10), true);
            catalogue(connection.getMetaData());
            prepared(connection);

            connection.setReadOnly(true);
            connection.setTransactionIsolation(Connection.TRANSACTION_READ_UNCOMMITTED);
            connection.setAutoCommit(false);
            Statement statement = connection.createStatement();
            statement.setFetchSize(2);
            check(rows(statement.executeQuery("select _key from \"public\".\"events\" order by 1"), "_key"), "k0 k1 k2 k3 k4");
            check(rows(statement.executeQuery("select sum(cents) from events"), "sum"), "2350");
            try {
                statement.executeUpdate("delete from events");
                throw new AssertionError("a write was accepted");
            } catch (SQLException error) {
                check(error.getSQLState(), "25006");
            }
            connection.rollback();

            statement.setQueryTimeout(1);
            try {
                statement.executeQuery("select max(value % 7) from generate_series(1, 9000000000000000000)");
                throw new AssertionError("the query was not canceled");
            } catch (SQLException error) {
                check(error.getSQLState() + " " + error.getMessage().contains("by the client"), "57014 true");
            }
        }
        System.out.println("done");
    }
}
