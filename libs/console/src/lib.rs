//! The pages of the console, and the made-up company of the demo.
