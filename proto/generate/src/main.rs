//! `cargo run --manifest-path proto/generate/Cargo.toml` generates the code from the protocol. It also stores a hash of
//! the protocol files, so that a test detects outdated code without a protocol compiler.

use std::path::Path;

use protox::prost::Message;
use sha2::{Digest, Sha256};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let sources = ["blockdb/v1/blockdb.proto", "blockdb/cluster/v1/cluster.proto"];
    let file_descriptors = protox::compile(sources, [&folder])?;
    let generated = folder.join("src/generated");
    std::fs::write(generated.join("blockdb.v1.bin"), file_descriptors.encode_to_vec())?;
    tonic_prost_build::configure()
        .bytes(".")
        .build_transport(false)
        .out_dir(&generated)
        .compile_fds(file_descriptors)?;
    let mut hasher = Sha256::new();
    for source in sources {
        hasher.update(std::fs::read(folder.join(source))?);
    }
    let hash: String = hasher.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
    std::fs::write(generated.join("source.sha256"), hash + "\n")?;
    Ok(())
}
