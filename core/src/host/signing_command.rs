//! A signing key that an external program holds. The program is run once for each request, without a
//! shell.
//!
//! ```text
//!   CMD public log    prints the verifier key for checkpoints in the format of signed-note
//!   CMD public cose   prints the key for COSE receipts; exits with another status than 0 if it has none
//!   CMD sign log      reads a message from standard input, prints its Ed25519 signature in base64
//!   CMD sign cose     does the same with the key for COSE receipts
//! ```
//!
//! Every failure is `unavailable`: another status, invalid output, or none within ten seconds. The
//! error contains the first line of the program's standard error. Callers that need a signature try again
//! later. Each signature is verified before it is used. The program inherits the environment. It is
//! killed after the ten seconds, but processes that it has started are not.

use std::fmt;
use std::io::{Read, Write};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::error::{Code, Error, Result};
use crate::host::Clock;
use crate::host::real::RealClock;
use crate::limits::{SIGNING_COMMAND_OUTPUT_BYTES_MAX, SIGNING_COMMAND_TIMEOUT_MS};
use crate::proof::{KeyKind, Signer, VerifierKey};

/// Interval between two checks whether the program has exited, after it has closed its output.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The maximum length of the program's error message in our errors.
const STDERR_CHARS_MAX: usize = 300;

/// A program and its first arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SigningCommand {
    argv: Vec<String>,
    timeout: Duration,
}

impl SigningCommand {
    /// Splits a command line at white space. No shell is used, so quotes, variables and wildcards
    /// have no effect. Use a script if you need them.
    pub fn parse(line: &str) -> Result<Self> {
        let argv: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        if argv.is_empty() {
            return Err(Error::invalid("the signing command is empty; name a program"));
        }
        Ok(SigningCommand { argv, timeout: Duration::from_millis(SIGNING_COMMAND_TIMEOUT_MS) })
    }

    /// Runs the program with `subcommand` as an additional argument. Returns its output.
    pub(crate) fn run_subcommand(&self, subcommand: &str) -> Result<Vec<u8>> {
        let output = self.run(&[subcommand], b"")?;
        match output.status.success() {
            true => Ok(output.stdout),
            false => Err(Error::new(
                Code::Unavailable,
                format!("{self} {subcommand}: {}", output.failure_reason()),
            )),
        }
    }

    /// Runs the program with more arguments, and writes `input` to its standard input.
    fn run(&self, arguments: &[&str], input: &[u8]) -> Result<CommandOutput> {
        let unavailable_error = |detail: String| {
            Error::new(Code::Unavailable, format!("{self} {}: {detail}", arguments.join(" ")))
        };
        let mut child = Command::new(&self.argv[0])
            .args(&self.argv[1..])
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| unavailable_error(error.to_string()))?;
        let result = self.communicate(&mut child, input);
        // Always kill and reap the child. This has no effect if it has already exited.
        if !matches!(result, Ok(Some(_))) {
            let _ = child.kill();
            let _ = child.wait();
        }
        match result {
            Ok(Some(output)) => Ok(output),
            Ok(None) => Err(unavailable_error(format!("no response within {:?}", self.timeout))),
            Err(error) => Err(unavailable_error(error.to_string())),
        }
    }

    /// Writes the input, reads the output, and waits for the exit. Returns `None` after the timeout.
    /// Each pipe has its own thread, so that a full pipe does not block the others.
    fn communicate(
        &self,
        child: &mut Child,
        input: &[u8],
    ) -> std::io::Result<Option<CommandOutput>> {
        let clock = RealClock::new();
        let remaining = || self.timeout.saturating_sub(Duration::from_micros(clock.monotonic_us()));
        if let Some(mut stdin) = child.stdin.take() {
            let input = input.to_vec();
            // A program need not read all of its input.
            std::thread::Builder::new().spawn(move || stdin.write_all(&input))?;
        }
        let stdout = spawn_reader(child.stdout.take())?;
        let stderr = spawn_reader(child.stderr.take())?;
        let Some(stdout_bytes) = receive(&stdout, remaining()) else { return Ok(None) };
        let Some(stderr_bytes) = receive(&stderr, remaining()) else { return Ok(None) };
        loop {
            match child.try_wait()? {
                Some(status) => {
                    return Ok(Some(CommandOutput {
                        status,
                        stdout: stdout_bytes,
                        stderr: stderr_bytes,
                    }));
                }
                None if remaining().is_zero() => return Ok(None),
                None => std::thread::park_timeout(EXIT_POLL_INTERVAL),
            }
        }
    }
}

impl fmt::Display for SigningCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.argv.join(" "))
    }
}

/// The result of a run.
struct CommandOutput {
    status: ExitStatus,
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

impl CommandOutput {
    /// The reason of a failure: the first line of the program's standard error, or its status.
    fn failure_reason(&self) -> String {
        let stderr_output = String::from_utf8_lossy(&self.stderr);
        match stderr_output.lines().map(str::trim).find(|line| !line.is_empty()) {
            Some(line) => line.chars().take(STDERR_CHARS_MAX).collect(),
            None => self.status.to_string(),
        }
    }
}

/// Reads a pipe to its end on a new thread. Sends the beginning of the data.
fn spawn_reader(pipe: Option<impl Read + Send + 'static>) -> std::io::Result<Receiver<Vec<u8>>> {
    let (sender, receiver) = channel();
    std::thread::Builder::new().spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = pipe {
            // After a read error, the incomplete output is refused as invalid.
            let _ = pipe.by_ref().take(SIGNING_COMMAND_OUTPUT_BYTES_MAX).read_to_end(&mut bytes);
            let _ = std::io::copy(&mut pipe, &mut std::io::sink());
        }
        // After the timeout there is no receiver.
        let _ = sender.send(bytes);
    })?;
    Ok(receiver)
}

fn receive(pipe: &Receiver<Vec<u8>>, timeout: Duration) -> Option<Vec<u8>> {
    pipe.recv_timeout(timeout).ok()
}

/// A key that a program holds.
#[derive(Clone, Debug)]
pub struct CommandSigner {
    command: SigningCommand,
    key: VerifierKey,
}

impl CommandSigner {
    /// Requests the program's key of this kind. The key gets the name `name`; the name that the
    /// program prints is ignored. Returns `None` if there is no key for COSE receipts, which are
    /// optional.
    pub fn request_key(
        command: &SigningCommand,
        kind: KeyKind,
        name: &str,
    ) -> Result<Option<Self>> {
        let output = command.run(&["public", kind_argument(kind)?], b"")?;
        let unavailable_error = |detail: &str| {
            Error::new(
                Code::Unavailable,
                format!("{command} public {}: {detail}", kind_argument(kind).unwrap_or_default()),
            )
        };
        match output.status.success() {
            true => {}
            false if kind == KeyKind::Cose => return Ok(None),
            false => return Err(unavailable_error(&output.failure_reason())),
        }
        let line = std::str::from_utf8(&output.stdout).unwrap_or_default().trim();
        let key = VerifierKey::parse(line).map_err(|error| unavailable_error(error.detail()))?;
        if key.kind() != kind {
            return Err(unavailable_error(&format!(
                "expected a {kind:?} key, found a {:?} key",
                key.kind()
            )));
        }
        let key = VerifierKey::new(name, kind, &key.public_bytes())?;
        Ok(Some(CommandSigner::new(command, key)))
    }

    /// A signer for a key that the program is known to hold. Does not run the program.
    pub fn new(command: &SigningCommand, key: VerifierKey) -> Self {
        CommandSigner { command: command.clone(), key }
    }
}

impl Signer for CommandSigner {
    // Returns the public key that verifies the signatures.
    fn verifier(&self) -> VerifierKey {
        self.key.clone()
    }

    fn sign(&self, message: &[u8]) -> Result<[u8; 64]> {
        let kind = kind_argument(self.key.kind())?;
        let output = self.command.run(&["sign", kind], message)?;
        let unavailable_error = |detail: &str| {
            Error::new(Code::Unavailable, format!("{} sign {kind}: {detail}", self.command))
        };
        if !output.status.success() {
            return Err(unavailable_error(&output.failure_reason()));
        }
        let signature = STANDARD.decode(output.stdout.trim_ascii()).ok();
        let signature = signature.and_then(|bytes| <[u8; 64]>::try_from(bytes).ok());
        let signature = signature
            .ok_or_else(|| unavailable_error("the output is not the base64 of 64 bytes"))?;
        self.key
            .verify(message, &signature)
            .map_err(|_| unavailable_error(&format!("the signature is not one of {}", self.key)))?;
        Ok(signature)
    }
}

fn kind_argument(kind: KeyKind) -> Result<&'static str> {
    match kind {
        KeyKind::Log => Ok("log"),
        KeyKind::Cose => Ok("cose"),
        KeyKind::Witness => {
            Err(Error::invalid("a signing command cannot hold the key of a witness"))
        }
    }
}

// The tests write programs for `sh`.
#[cfg(test)]
#[cfg(unix)]
#[cfg(not(schedule_exploration))]
#[allow(clippy::disallowed_methods, reason = "the test is a user who writes a script")]
mod tests {
    use super::*;
    use crate::proof::SigningKey;

    const NAME: &str = "blockdb.example/shop";
    const MESSAGE: &str = "blockdb.example/shop/orders\n1\nroot\n";

    /// A program that knows one key and the signature of one message, and fails as `fault` describes.
    struct FakeSigningProgram {
        folder: tempfile::TempDir,
        key: SigningKey,
    }

    impl FakeSigningProgram {
        fn new(fault: &str) -> Self {
            let folder = tempfile::tempdir().unwrap();
            let key = SigningKey::from_seed("hsm.example/1", KeyKind::Log, &[7; 32]).unwrap();
            let signature = STANDARD.encode(Signer::sign(&key, MESSAGE.as_bytes()).unwrap());
            let script = format!(
                "{fault}\ncase \"$1 $2\" in\n\
                 'public log') echo '{}' ;;\n\
                 'sign log') test \"$(cat)\" = \"$(printf '{}')\" && echo {signature} ;;\n\
                 *) echo 'no such key' >&2; echo 'more' >&2; exit 3 ;;\nesac\n",
                key.verifier(),
                MESSAGE.replace('\n', "\\n"),
            );
            std::fs::write(folder.path().join("signer.sh"), script).unwrap();
            FakeSigningProgram { folder, key }
        }

        fn command(&self) -> SigningCommand {
            let script = self.folder.path().join("signer.sh");
            SigningCommand::parse(&format!("  sh\t{} ", script.display())).unwrap()
        }

        fn signer(&self) -> CommandSigner {
            let key = self.key.verifier().public_bytes();
            let key = VerifierKey::new(NAME, KeyKind::Log, &key).unwrap();
            CommandSigner::new(&self.command(), key)
        }
    }

    #[test]
    fn a_program_signs_under_the_name_of_the_database() {
        let program = FakeSigningProgram::new("");
        let signer =
            CommandSigner::request_key(&program.command(), KeyKind::Log, NAME).unwrap().unwrap();
        assert_eq!(signer.verifier(), program.signer().verifier());
        let signature = signer.sign(MESSAGE.as_bytes()).unwrap();
        assert!(signer.verifier().verify(MESSAGE.as_bytes(), &signature).is_ok());
    }

    #[test]
    fn a_program_may_have_no_key_for_cose_receipts() {
        let program = FakeSigningProgram::new("");
        assert!(
            CommandSigner::request_key(&program.command(), KeyKind::Cose, NAME).unwrap().is_none()
        );
        assert!(CommandSigner::request_key(&program.command(), KeyKind::Witness, NAME).is_err());
    }

    #[test]
    fn every_failure_of_a_program_is_unavailable_and_says_why() {
        let assert_fails = |fault: &str, message: &str, expected_detail: &str| {
            let error =
                FakeSigningProgram::new(fault).signer().sign(message.as_bytes()).unwrap_err();
            assert_eq!(error.code(), Code::Unavailable, "{error}");
            assert!(error.detail().contains(expected_detail), "{error}");
        };
        assert_fails("echo '  the token is locked' >&2; exit 1", MESSAGE, ": the token is locked");
        assert_fails("exit 9", MESSAGE, "9");
        assert_fails("echo nonsense; exit 0", MESSAGE, "base64");
        assert_fails("head -c 100000 /dev/zero; exit 0", MESSAGE, "base64");
        assert_fails("", "another message", "");
        let wrong_signature = STANDARD.encode([1; 64]);
        assert_fails(
            &format!("echo {wrong_signature}; exit 0"),
            MESSAGE,
            "not one of blockdb.example/shop+",
        );
        let missing_command = SigningCommand::parse("/nowhere/signer").unwrap();
        let error = CommandSigner::request_key(&missing_command, KeyKind::Log, NAME).unwrap_err();
        assert_eq!(error.code(), Code::Unavailable, "{error}");
        assert!(SigningCommand::parse(" \t ").is_err());
    }

    #[test]
    fn a_program_that_hangs_is_stopped() {
        for fault in ["exec sleep 600", "exec >&- 2>&-; exec sleep 600"] {
            let program = FakeSigningProgram::new(fault);
            let mut signer = program.signer();
            signer.command.timeout = Duration::from_millis(200);
            let error = signer.sign(MESSAGE.as_bytes()).unwrap_err();
            assert!(error.detail().contains("no response within 200ms"), "{error}");
        }
    }
}
