//! The jobs that ask outsiders to attest the logs. The outsiders run on loopback addresses, or are folders.

mod cosigning;
mod publishing;
mod timestamping;
