//! Tests of the thread that runs a client, and of the writes of a connection.

use std::io;
use std::pin::Pin;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::thread::{ThreadId, current};
use std::time::Duration;

use blockdb_test_support::wait;
use tokio::io::AsyncWrite;
use tokio::time::timeout;

use super::BoxedFuture;
use super::driver::RuntimeDriver;
use super::write_coalescing::{BUFFER_BYTES_MAX, CoalescingStream};
use crate::transaction::locks::EnclosingTransactions;

fn noop_call() -> BoxedFuture<()> {
    Box::pin(async {})
}

/// A driver after several calls in a row.
fn sequential_driver() -> RuntimeDriver {
    let driver = RuntimeDriver::start().unwrap();
    assert!((0..3).any(|_| driver.drive_on_caller(&mut noop_call(), wait::TIMEOUT)));
    driver
}

/// Makes a call that starts a task. Returns the thread of this task, and its transactions.
fn run_task(driver: &RuntimeDriver) -> (ThreadId, Vec<String>) {
    let (result_sender, result_receiver) = channel();
    let mut call: BoxedFuture<()> = Box::pin(async move {
        let task =
            tokio::spawn(async { (current().id(), EnclosingTransactions::current_remote_ids()) });
        result_sender.send(task.await.unwrap()).unwrap();
    });
    assert!(driver.drive_on_caller(&mut call, wait::TIMEOUT));
    result_receiver.recv().unwrap()
}

#[test]
fn a_lone_caller_runs_the_tasks_itself_but_outside_of_its_transactions() {
    let driver = sequential_driver();
    EnclosingTransactions::enter_remote("t-1");
    // The I/O thread can still have the runtime.
    let mut runs = (0..10_000).map(|_| run_task(&driver));
    let (_, transactions) = runs.find(|(thread, _)| *thread == current().id()).unwrap();
    assert!(transactions.is_empty());
    assert_eq!(EnclosingTransactions::current_remote_ids(), ["t-1"]);
    EnclosingTransactions::leave_remote("t-1");
}

#[test]
fn a_caller_does_not_run_the_runtime_while_another_operation_needs_it() {
    let driver = sequential_driver();
    let guard = driver.keep_runtime_running();
    assert!(
        !driver.drive_on_caller(&mut noop_call(), wait::TIMEOUT) && !driver.are_calls_sequential()
    );
    drop(guard);
    assert!((0..3).any(|_| driver.drive_on_caller(&mut noop_call(), wait::TIMEOUT)));
    let mut endless_call: BoxedFuture<()> = Box::pin(std::future::pending());
    assert!(!driver.drive_on_caller(&mut endless_call, Duration::from_millis(1)));
}

#[test]
fn the_parked_io_thread_ends_a_call_whose_caller_must_not_wait() {
    let driver = sequential_driver();
    let (response_sender, response) = tokio::sync::oneshot::channel();
    let (thread_sender, thread_receiver) = channel();
    let _call = driver.hand_over(Box::pin(async move {
        response.await.unwrap();
        thread_sender.send(current().id()).unwrap();
    }));
    response_sender.send(()).unwrap();
    assert_ne!(thread_receiver.recv_timeout(wait::TIMEOUT).unwrap(), current().id());
}

#[test]
fn the_io_thread_continues_after_the_last_call_and_ends_with_its_client() {
    let driver = sequential_driver();
    let (result_sender, result_receiver) = channel();
    driver.handle().spawn(async move {
        // Only a thread that runs the runtime can fire this timer.
        timeout(Duration::from_millis(1), std::future::pending::<()>()).await.unwrap_err();
        result_sender.send(()).unwrap();
        std::future::pending::<()>().await;
        drop(result_sender);
    });
    result_receiver.recv_timeout(wait::TIMEOUT).unwrap();
    assert!(driver.drive_on_caller(&mut noop_call(), wait::TIMEOUT));
    drop(driver);
    assert_eq!(
        result_receiver.recv_timeout(wait::TIMEOUT),
        Err(std::sync::mpsc::RecvTimeoutError::Disconnected)
    );
}

/// A socket that records its writes, and accepts at most 10,000 bytes in each.
#[derive(Clone, Default)]
struct RecordingSocket(Arc<Mutex<Vec<Vec<u8>>>>);

impl AsyncWrite for RecordingSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let accepted = &bytes[..bytes.len().min(10_000)];
        self.0.lock().unwrap().push(accepted.to_vec());
        Poll::Ready(Ok(accepted.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn write_all(stream: &mut CoalescingStream<RecordingSocket, ()>, mut bytes: &[u8]) {
    while !bytes.is_empty() {
        let written =
            Pin::new(&mut *stream).poll_write(&mut Context::from_waker(Waker::noop()), bytes);
        let Poll::Ready(Ok(written)) = written else { panic!("the socket accepts all bytes") };
        bytes = &bytes[written..];
    }
}

#[test]
fn the_frames_of_a_call_are_written_together() {
    let socket = RecordingSocket::default();
    let mut context = Context::from_waker(Waker::noop());
    let mut stream = CoalescingStream::new(socket.clone(), Arc::new(()));
    for frame in ["header ", "message ", "end"] {
        write_all(&mut stream, frame.as_bytes());
        assert!(Pin::new(&mut stream).poll_flush(&mut context).is_pending());
    }
    assert!(Pin::new(&mut stream).poll_flush(&mut context).is_ready());
    assert_eq!(*socket.0.lock().unwrap(), vec![b"header message end".to_vec()]);
}

#[test]
fn long_and_short_pieces_keep_their_order() {
    let socket = RecordingSocket::default();
    let mut context = Context::from_waker(Waker::noop());
    let mut stream = CoalescingStream::new(socket.clone(), Arc::new(()));
    let lengths = [10, BUFFER_BYTES_MAX - 10, 1, 50_000, 3, BUFFER_BYTES_MAX + 1, 700_000, 5];
    let chunks: Vec<Vec<u8>> =
        (1u8..).zip(lengths).map(|(byte, count)| vec![byte; count]).collect();
    chunks.iter().for_each(|chunk| write_all(&mut stream, chunk));
    assert!(Pin::new(&mut stream).poll_shutdown(&mut context).is_ready());
    assert!(socket.0.lock().unwrap().concat() == chunks.concat());
}
