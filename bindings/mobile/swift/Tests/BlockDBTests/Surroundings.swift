import Foundation
import XCTest

@testable import BlockDB

let environment = ProcessInfo.processInfo.environment

/// Returns the URL of a file in the folder `tests` of the source tree, which has the scenarios and the test vectors.
func source(_ path: String) throws -> URL {
    URL(fileURLWithPath: try XCTUnwrap(environment["BLOCKDB_TESTS"], "BLOCKDB_TESTS names the folder `tests`"))
        .appendingPathComponent(path)
}

/// Runs a test with a new folder, and deletes the folder afterwards.
func temporary<T>(_ test: (String) async throws -> T) async throws -> T {
    let folder = FileManager.default.temporaryDirectory.appendingPathComponent("blockdb-swift-\(UUID())")
    try FileManager.default.createDirectory(at: folder, withIntermediateDirectories: true)
    defer { try? FileManager.default.removeItem(at: folder) }
    return try await test(folder.path)
}

/// Runs a test with a new database and its folder.
func withDatabase(_ test: (Database, String) async throws -> Void) async throws {
    try await temporary { folder in
        let db = try await Database.open("\(folder)/data")
        try await test(db, folder)
        try await db.close()
    }
}

/// The code of the error that a call throws.
func code(_ call: () async throws -> Void) async -> String? {
    do {
        try await call()
        return nil
    } catch {
        return (error as? BlockDBError)?.code ?? "\(error)"
    }
}

#if os(iOS)
/// iOS cannot start processes, so tests with a server or a cluster are skipped.
final class Server {
    let url = "", urls = ""
    init(folder: String) async throws { throw XCTSkip("iOS cannot start a server") }
    func run(_ words: String...) throws {}
    func freeze() {}
    func stop() {}
}
typealias Cluster = Server
#else
/// A `blockdb serve` process. It is killed when this object is released.
final class Server {
    private let process: Process
    /// The URL of the server.
    let url: String

    init(folder: String) async throws {
        let log = URL(fileURLWithPath: "\(folder)/server.log")
        try Data().write(to: log)
        process = try command(["--db", "data", "serve", "--listen", "127.0.0.1:0"])
        process.currentDirectoryURL = URL(fileURLWithPath: folder)
        process.environment = environment.merging(["BLOCKDB_LOG_FORMAT": "json"]) { $1 }
        process.standardOutput = FileHandle.nullDevice
        process.standardError = try FileHandle(forWritingTo: log)
        try process.run()
        let started = process
        try await waitUntil("the server has logged its address") { () async throws -> Bool in
            let logged = try String(contentsOf: log, encoding: .utf8)
            return logged.firstMatch(of: /"address":"([^"]+)"/) != nil || !started.isRunning
        }
        let text = try String(contentsOf: log, encoding: .utf8)
        guard let address = text.firstMatch(of: /"address":"([^"]+)"/)?.output.1 else { throw ServerEnded(log: text) }
        url = "http://\(address)"
    }

    /// Stops the process, so that its connections stay open and nothing is answered.
    func freeze() { kill(process.processIdentifier, SIGSTOP) }

    deinit { kill(process.processIdentifier, SIGKILL) }
}

/// The three nodes of `blockdb dev`. They end when `stop` is called.
final class Cluster {
    private let process: Process
    /// The URLs of all nodes, separated by commas.
    let urls: String

    /// Tries other ports if the command finds one in use.
    init(folder: String) async throws {
        let log = URL(fileURLWithPath: "\(folder)/cluster.log")
        var text = ""
        for attempt in 1...5 {
            let port = Int.random(in: 20_000..<32_000)
            try Data().write(to: log)
            let process = try command(["--db", "\(folder)/cluster-\(attempt)", "dev", "--port", "\(port)"])
            // The election timeout is long, so that a busy machine causes no election.
            process.environment = environment.merging(["BLOCKDB_CLUSTER_ELECTION_MS": "2000"]) { $1 }
            process.standardOutput = try FileHandle(forWritingTo: log)
            process.standardError = process.standardOutput
            try process.run()
            try await waitUntil("the cluster has a leader") { () async throws -> Bool in
                let logged = try String(contentsOf: log, encoding: .utf8)
                return logged.contains("this node leads") || !process.isRunning
            }
            text = try String(contentsOf: log, encoding: .utf8)
            if process.isRunning {
                self.process = process
                urls = (0...2).map { "http://127.0.0.1:\(port + $0)" }.joined(separator: ",")
                return
            }
        }
        throw ServerEnded(log: text)
    }

    /// Runs the command against this cluster.
    func run(_ words: String...) throws {
        let process = try command(["--db", urls] + words)
        process.standardOutput = FileHandle.nullDevice
        try process.run()
        process.waitUntilExit()
        XCTAssertEqual(process.terminationStatus, 0, "\(words)")
    }

    /// Kills the process group of the command, which includes the nodes. They would not get SIGTERM, because they inherit
    /// the blocked signals of the thread that has started them.
    func stop() {
        XCTAssertEqual(kill(-process.processIdentifier, SIGKILL), 0)
    }
}

/// A process of the command `blockdb` that has not been started yet.
private func command(_ arguments: [String]) throws -> Process {
    let process = Process()
    let path = try XCTUnwrap(environment["BLOCKDB_COMMAND"], "BLOCKDB_COMMAND names the command `blockdb`")
    process.executableURL = URL(fileURLWithPath: path)
    process.arguments = arguments
    process.standardInput = FileHandle.nullDevice
    return process
}
#endif

struct ServerEnded: Error {
    let log: String
}
