#if os(Linux)
import BlockDBNative
import Foundation
import XCTest

@testable import BlockDB

/// If this variable is set, the test runs in its own process. The value is the path of the database.
private let pathVariable = "BLOCKDB_THREADS_IN_TURN"

/// Inserts a record on the current thread. The public API would pass the calls to other threads.
private func insertRecord() throws {
    let options = NativeOptions(
        create: true, readOnly: false, durability: "none", memoryMb: 32, verifierKey: nil, state: nil,
        waitMs: 0, masterKey: nil, shared: false)
    let db = try openDatabase(path: environment[pathVariable]!, options: options)
    _ = try db.insert(collection: "default", item: NativeItem(key: nil, document: "{}"), requestId: nil)
    try db.shut()
}

/// Inserts a record on a new thread, and waits until the system can give its id to the next one.
private func insertRecordOnNewThread() {
    var thread = pthread_t()
    let failure = pthread_create(
        &thread, nil,
        { _ in
            try! insertRecord()
            return nil
        }, nil)
    precondition(failure == 0)
    pthread_join(thread, nil)
}

/// The library is a guest in its process, and must not crash it.
final class HostProcessTests: XCTestCase {
    func testTheThreadThatFirstCallsTheLibraryCanEnd() async throws {
        if environment[pathVariable] != nil {
            for _ in 0..<5 { insertRecordOnNewThread() }
            return
        }
        try await temporary { folder in
            // Other tests have already called the library in this process.
            let process = Process()
            let program = try FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/exe")
            process.executableURL = URL(fileURLWithPath: program)
            process.arguments = ["BlockDBTests.HostProcessTests/testTheThreadThatFirstCallsTheLibraryCanEnd"]
            process.environment = environment.merging([pathVariable: "\(folder)/data"]) { $1 }
            process.standardOutput = FileHandle.nullDevice
            try process.run()
            process.waitUntilExit()
            XCTAssertEqual(process.terminationStatus, 0)

            let db = try await Database.open("\(folder)/data")
            let count = try await db.collection().count()
            XCTAssertEqual(count, 5)
            try await db.close()
        }
    }
}
#endif
