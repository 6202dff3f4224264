//! Follows the tables of a PostgreSQL database, and compares them with their history.
