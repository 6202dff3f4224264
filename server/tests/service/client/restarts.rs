//! A transaction function while its server restarts.

use blockdb::{Code, Db, Error, Result, Transaction, doc};
use blockdb_test_support::ports;

use crate::serving::{TestServer, tx_options_without_timeouts};

/// The error type of a program, which hides the code of BlockDB's errors.
#[derive(Debug)]
struct AppError;

impl From<Error> for AppError {
    fn from(_: Error) -> Self {
        AppError
    }
}

#[test]
fn a_function_runs_again_after_a_restart_and_commits_once() {
    let db = Db::open(":memory:").unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let address = ports::reserve_address();
    let start = || TestServer::start_grpc_at(db.clone(), &address, |routes| routes);
    let mut server = Some(start());
    let remote = Db::connect(&format!("http://{address}")).unwrap();

    let mut attempts = 0;
    let transaction_body = |tx: &Transaction| -> Result<(), AppError> {
        attempts += 1;
        let events = tx.collection("events");
        events.insert(doc! {})?;
        if attempts < 4 {
            server.take().unwrap().kill();
        }
        // The first attempt finds no server, the second a new one, and the third meets it only with its commit.
        let insert_without_server = (attempts == 1).then(|| events.insert(doc! {}));
        server.get_or_insert_with(start);
        insert_without_server.transpose()?;
        if attempts != 3 {
            events.insert(doc! {})?;
        }
        Ok(())
    };
    remote.try_transaction_with(tx_options_without_timeouts(), transaction_body).unwrap();
    assert_eq!((attempts, events.count().unwrap()), (4, 2));
}

#[test]
fn an_error_of_the_function_is_returned_as_it_is() {
    let server = TestServer::start_grpc(Db::open(":memory:").unwrap());
    let remote = Db::connect(&server.url).unwrap();
    let mut attempts = 0;
    let result = remote.try_transaction(|_| -> Result<()> {
        attempts += 1;
        Err(Error::new(Code::Conflict, "the name is taken"))
    });
    assert_eq!((result.unwrap_err().detail(), attempts), ("the name is taken", 1));
}
