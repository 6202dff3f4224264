#if !os(iOS)
import BlockDBNative
import Foundation
import XCTest

@testable import BlockDB

/// The type and permissions of a file.
private func mode(_ path: String) -> mode_t {
    var found = stat()
    _ = stat(path, &found)
    return found.st_mode
}

/// Tests the use of system resources: bytes written, threads, file permissions, compaction.
final class MachineTests: XCTestCase {
    func testFilesFollowTheUmaskAndSigningKeysArePrivate() async throws {
        let before = umask(0o027)
        defer { _ = umask(before) }
        try await temporary { folder in
            let db = try await Database.open("\(folder)/db")
            try await db.createCollection("notes").insert(["n": 1])
            try await db.close()
            var (keys, others) = (Set<mode_t>(), Set<mode_t>())
            for name in try FileManager.default.subpathsOfDirectory(atPath: "\(folder)/db") {
                let found = mode("\(folder)/db/\(name)")
                guard found & S_IFMT == S_IFREG else { continue }
                if name.hasSuffix(".key") { keys.insert(found & 0o777) } else { others.insert(found & 0o777) }
            }
            XCTAssertEqual(keys, [0o600])
            XCTAssertEqual(others, [0o640])
        }
    }

    #if os(Linux)
        func testASmallDurableInsertWrites8KiBAtMost() async throws {
            func written() throws -> Int {
                let counters = try String(contentsOfFile: "/proc/self/io", encoding: .utf8).split(separator: "\n")
                let line = try XCTUnwrap(counters.first { $0.hasPrefix("write_bytes: ") })
                return try XCTUnwrap(Int(line.dropFirst("write_bytes: ".count)))
            }
            // Other temporary folders are often in memory, where Linux counts no written bytes.
            let folder = "/var/tmp/blockdb-\(UUID().uuidString)"
            defer { try? FileManager.default.removeItem(atPath: folder) }
            let db = try await Database.open(folder)
            let notes = try await db.createCollection("notes", sealIntervalMs: 600_000)
            let before = try written()
            for _ in 0..<200 { try await notes.insert(["note": String(repeating: "x", count: 190)]) }
            let each = try (written() - before) / 200
            XCTAssertGreaterThan(each, 0)
            XCTAssertLessThanOrEqual(each, 8 << 10)
            try await db.close()
        }

        func testOpeningFailsAtTheLimitOfThreads() async throws {
            // The test starts itself in another process, with this variable.
            let variable = "BLOCKDB_AT_THREAD_LIMIT"
            if let path = environment[variable] { await openAtTheLimitOfThreads(path) }
            try await temporary { folder in
                XCTAssertEqual(chmod(folder, 0o777), 0)
                let printed = URL(fileURLWithPath: "\(folder)/printed")
                try Data().write(to: printed)
                let process = Process()
                let program = try FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/exe")
                process.executableURL = URL(fileURLWithPath: program)
                process.arguments = ["BlockDBTests.MachineTests/testOpeningFailsAtTheLimitOfThreads"]
                process.environment = environment.merging([variable: "\(folder)/data"]) { $1 }
                process.standardOutput = try FileHandle(forWritingTo: printed)
                try process.run()
                try? await waitUntil("the process has ended") { !process.isRunning }
                if process.isRunning {
                    kill(process.processIdentifier, SIGKILL)
                    XCTFail("the process has not ended")
                }
                let text = try String(contentsOf: printed, encoding: .utf8)
                for call in ["open", "native"] {
                    let refused = "\(call): unavailable: .*limit of threads"
                    XCTAssertNotNil(text.range(of: refused, options: .regularExpression), text)
                }
            }
        }

        /// Opens a database at the limit of threads, prints the errors, and ends this process.
        private func openAtTheLimitOfThreads(_ path: String) async -> Never {
            func printError(_ call: String, _ error: any Error) {
                FileHandle.standardOutput.write(Data("\(call): \(error)\n".utf8))
            }
            let processes = __rlimit_resource_t(6)  // RLIMIT_NPROC, a macro that Swift does not import
            var one = rlimit(rlim_cur: 1, rlim_max: 1)
            // The limit does not hold for root.
            guard setrlimit(processes, &one) == 0, getuid() != 0 || setuid(65534) == 0 else { _exit(1) }
            do { _ = try await Database.open(path) } catch { printError("open", error) }
            let options = NativeOptions(
                create: true, readOnly: false, durability: "sync", memoryMb: 32, verifierKey: nil, state: nil,
                waitMs: 0, masterKey: nil, shared: false)
            do { _ = try crossing { try openDatabase(path: path, options: options) } } catch { printError("native", error) }
            // An orderly exit can need threads.
            _exit(0)
        }
    #endif

    func testWritersAreSlowedWhileCompactionIsLate() async throws {
        try await temporary { folder in
            let db = try await Database.open("\(folder)/db", durability: "none")
            let notes = try await db.createCollection("notes", flushBytes: 4096)
            let begun = Date()
            var slowdowns: Int64 = 0
            while slowdowns == 0 && Date().timeIntervalSince(begun) < timeoutSeconds {
                let items = (0..<2000).map { (key: UUID().uuidString as String?, document: ["n": $0]) }
                try await notes.insertMany(items, batch: 100)
                let stats = try await db.stats()
                if case .int(let count)? = stats["slowdowns"]?["count"] { slowdowns = count }
            }
            XCTAssertGreaterThan(slowdowns, 0)
            try await db.close()
        }
    }
}
#endif
