//! Runs the verification that a client asks for, over HTTP or gRPC.

use blockdb::{Result, VerifyOptions, VerifyReport};

use crate::app::App;

/// In the extensions of a request for all files of this node: its replicas of the groups other than 0.
#[derive(Clone, Debug)]
pub struct OtherReplicas(pub Vec<App>);

impl App {
    /// Verifies with the rights of the caller, and passes a result about this server's own files to the add-ons.
    pub(crate) fn verify(
        &self,
        options: &VerifyOptions,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<VerifyReport> {
        // Trust only the keys of the request, and not those of the server's own handle.
        let report = self.db.verify_as_given(options, progress)?;
        // For all groups, their leaders have read their files.
        if is_plain(options) && !self.spans_groups() {
            let engine = &self.unrestricted_engine;
            self.add_ons.iter().for_each(|it| it.on_verify_report(engine, &report));
        }
        // The client checks nothing itself, so `into_claim` marks all that the server has proven as its claim.
        Ok(report.into_claim())
    }
}

/// Whether a run reads all blocks, and has no keys or evidence of the caller. With these, a fault need not be one of the database.
pub fn is_plain(options: &VerifyOptions) -> bool {
    let VerifyOptions { verifier_keys, against, expect, from_block, .. } = options;
    verifier_keys.is_none() && against.is_none() && expect.is_none() && from_block.is_none()
}
