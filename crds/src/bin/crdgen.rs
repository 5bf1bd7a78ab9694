//! `crdgen [FOLDER]`: prints the CRDs, or writes one file per CRD into `FOLDER`.

use std::io::Write;
use std::path::PathBuf;

use holdfast_crds::yaml;

fn main() -> std::io::Result<()> {
    let folder = std::env::args_os().nth(1).map(PathBuf::from);
    for definition in yaml::all() {
        let text = yaml::to_yaml(&definition);
        match &folder {
            Some(folder) => {
                std::fs::write(folder.join(format!("{}.yaml", definition.spec.names.plural)), text)?
            }
            None => write!(std::io::stdout().lock(), "---\n{text}")?,
        }
    }
    Ok(())
}
