//! Compiles the C++ files with the headers of the RocksDB that is linked.

fn main() {
    let sources = std::env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR").expect("librocksdb-sys sets it");
    println!("cargo::rerun-if-changed=src");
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
