// swift-tools-version: 6.0
// BlockDB for Swift. `BlockDB` is the public API. uniffi generates `BlockDBNative` and its header
// when the native library is built, so they are not in the source tree (see README.md).

import PackageDescription

#if os(Linux)
    let library: Target = .systemLibrary(name: "blockdbFFI")
#else
    let library: Target = .binaryTarget(name: "blockdbFFI", path: "blockdbFFI.xcframework")
#endif

let package = Package(
    name: "BlockDB",
    platforms: [.macOS(.v13), .iOS(.v16)],
    products: [.library(name: "BlockDB", targets: ["BlockDB"])],
    targets: [
        library,
        .target(name: "BlockDBNative", dependencies: ["blockdbFFI"], swiftSettings: [.swiftLanguageMode(.v5)]),
        .target(name: "BlockDB", dependencies: ["BlockDBNative"], resources: [.copy("PrivacyInfo.xcprivacy")]),
        .target(name: "Notes", dependencies: ["BlockDB"], path: "Example"),
        .executableTarget(name: "NotesApp", dependencies: ["Notes"], path: "App"),
        .testTarget(name: "BlockDBTests", dependencies: ["BlockDB", "BlockDBNative", "Notes"]),
    ]
)
