//! `receipt`: shows or unpacks a receipt without verifying it.

use std::path::{Path, PathBuf};

use blockdb::proof::{self, Note};
use blockdb::{Code, Error, unpack};
use blockdb_transfer::steps::input_display_name;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::exit::CommandResult;
use crate::files;
use crate::input;
use crate::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb receipt show e-1.receipt
  blockdb receipt unpack e-1.receipt e-1/

Neither command verifies the receipt; use blockdb check for that.")]
pub struct ReceiptCommand {
    #[command(subcommand)]
    operation: ReceiptOp,
}

#[derive(Subcommand, Debug)]
enum ReceiptOp {
    /// Print a receipt as JSON: the same fields, with bytes in base64
    #[command(after_help = "\
Example:
  blockdb receipt show e-1.receipt
  blockdb receipt show e-1.receipt | jq -r .proof

The output is a valid receipt: blockdb check reads both formats.")]
    Show {
        /// The receipt, or - for standard input
        receipt: PathBuf,
    },
    /// Split a receipt into files for third-party tools
    #[command(after_help = "\
Example:
  blockdb receipt unpack e-1.receipt e-1/

leaf.bin is the leaf, proof.tlog-proof its proof with the signed checkpoint, body.bin the document
in CBOR, and salt.bin the random value that hides the document in the leaf. receipt.cose and the
files of the block are written if the receipt contains them. docs/audit/other-programs.md shows how
third-party tools check these files. Existing files are not overwritten.")]
    Unpack {
        /// The receipt, or - for standard input
        receipt: PathBuf,
        /// Output folder, created if it is missing
        dir: PathBuf,
    },
}

impl ReceiptCommand {
    pub fn run(&self, output: &mut Output) -> CommandResult {
        match &self.operation {
            ReceiptOp::Show { receipt } => {
                let (_, receipt) = read(receipt)?;
                Ok(output.write_line(&receipt.to_json())?)
            }
            ReceiptOp::Unpack { receipt, dir } => {
                let (bytes, _) = read(receipt)?;
                let unpacked = unpack(&bytes)?;
                files::write_new(dir, &unpacked)?;
                let file_sizes: Vec<_> = unpacked
                    .iter()
                    .map(|(name, bytes)| (dir.join(name).display().to_string(), bytes.len()))
                    .collect();
                if !output.is_json() {
                    let file_row =
                        |(file, bytes): &(String, usize)| vec![file.clone(), bytes.to_string()];
                    return Ok(output.write_rows(
                        &["file", "bytes"],
                        file_sizes.iter().map(file_row).collect(),
                    )?);
                }
                for (file, bytes) in file_sizes {
                    output.write_line(&json!({ "file": file, "bytes": bytes }).to_string())?;
                }
                Ok(())
            }
        }
    }
}

/// Reads a receipt, and returns its bytes and its fields. Nothing in it is verified.
pub fn read(path: &Path) -> blockdb::Result<(Vec<u8>, proof::Receipt)> {
    let bytes = input::read_non_empty(path, "receipt")?;
    parse(&bytes, path).map(|receipt| (bytes, receipt))
}

/// Parses the content of the file `path`. A damaged or different file is an invalid argument, because only a readable
/// receipt can be forged.
pub fn parse(bytes: &[u8], path: &Path) -> blockdb::Result<proof::Receipt> {
    // The verifier calls a completeness proof an answer.
    if proof::answer::is_answer(bytes) {
        let file_name = input_display_name(path).display();
        return Err(Error::invalid(format!(
            "{file_name} is a completeness proof, not a receipt; blockdb check shows what it proves"
        )));
    }
    let error = match proof::Receipt::read(bytes) {
        Ok(receipt) => return Ok(receipt),
        Err(error) if error.code() != Code::IntegrityViolation => return Err(error),
        Err(error) => error,
    };
    let file_name = input_display_name(path).display();
    let is_checkpoint = std::str::from_utf8(bytes).is_ok_and(|text| Note::parse(text).is_ok());
    Err(Error::invalid(match is_checkpoint {
        true => {
            format!(
                "{file_name} is a checkpoint, not a receipt; create a receipt with blockdb prove"
            )
        }
        false => format!("{file_name} is not a receipt, or it is damaged: {}", error.detail()),
    }))
}
