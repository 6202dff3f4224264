//! Records, their receipts and a checker in one HTML file.
