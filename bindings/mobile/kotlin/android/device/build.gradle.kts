// An empty app with the AAR. Its test plays the scenarios of tests/conformance on a device or in an emulator.
plugins {
    id("com.android.application") version "8.13.2"
    kotlin("android") version "2.5.0"
    kotlin("plugin.serialization") version "2.5.0"
}

val root = file("../../../../..")

val player = tasks.register<Sync>("player") {
    from("../../src/test/kotlin/blockdb/conformance") { include("Play.kt", "Scenario.kt") }
    into(layout.buildDirectory.dir("player"))
}
tasks.named("preBuild") { dependsOn(player) }

android {
    namespace = "blockdb.device"
    compileSdk = 35
    defaultConfig {
        // The player uses classes of Java 17.
        minSdk = 34
        testInstrumentationRunner = "androidx.test.runner.AndroidJUnitRunner"
    }
    compileOptions {
        sourceCompatibility = JavaVersion.VERSION_17
        targetCompatibility = JavaVersion.VERSION_17
    }
    sourceSets["main"].manifest.srcFile("AndroidManifest.xml")
    sourceSets["androidTest"].java.srcDirs("test", "build/player")
    sourceSets["androidTest"].assets.srcDir(root.resolve("tests/conformance"))
}

// The player uses internal functions of the package. So it compiles against the classes that the AAR was packed from.
val classes = root.resolve("target/sdk/aar/classes.jar")
tasks.withType<org.jetbrains.kotlin.gradle.tasks.KotlinCompile>().configureEach {
    friendPaths.from(classes)
}

dependencies {
    runtimeOnly(files(root.resolve("target/sdk/blockdb.aar")))
    implementation("net.java.dev.jna:jna:5.19.1@aar")
    implementation("org.jetbrains.kotlinx:kotlinx-coroutines-android:1.11.0")
    implementation("org.jetbrains.kotlinx:kotlinx-serialization-json:1.13.0")
    implementation(kotlin("reflect"))
    androidTestCompileOnly(files(classes))
    androidTestImplementation("androidx.test:runner:1.6.2")
    androidTestImplementation("junit:junit:4.13.2")
}
