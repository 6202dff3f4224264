//! Turns the logs and spans of OpenTelemetry into records.
