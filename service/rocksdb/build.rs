//! Compiles the C++ files with the headers of the RocksDB that is linked.

fn main() {
    let sources = std::env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR").expect("librocksdb-sys sets it");
    // Not the folder itself: its time is new in every clone, which would rebuild all crates above this one.
    for entry in std::fs::read_dir("src").expect("the package has this folder") {
        println!("cargo::rerun-if-changed={}", entry.expect("the folder is readable").path().display());
    }
    cc::Build::new()
        .cpp(true)
        .std("c++20")
        .define("NDEBUG", None)
        // RocksDB may have been built without it.
        .flag("-fno-rtti")
        .flag(format!("-isystem{sources}/rocksdb/include"))
        // librocksdb-sys links it.
        .cpp_link_stdlib(None)
        .files(["src/file_system.cc", "src/tables.cc"])
        .compile("holdfast_rocksdb");
}
