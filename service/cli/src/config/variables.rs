//! Turns keys into environment variables, for `exec` and for the `.env` file of `sync`.

use std::collections::BTreeMap;

use clap::Args;
use holdfast_formats::directory::Files;

/// Linux's limit for one variable, with its name, `=` and terminator.
const VARIABLE_BYTES_MAX: usize = 128 << 10;

/// The variables that decide which code a program runs, or whom it trusts. A final `*` stands for any text.
const CONTROLLING: &[&str] = &[
    // The system and its loader
    "PATH HOME XDG_CONFIG_HOME LD_* DYLD_* GCONV_PATH GLIBC_TUNABLES LOCPATH NLSPATH HOSTALIASES",
    // Shells. ENV affects only interactive ones, and is a common setting.
    "SHELL SHELLOPTS IFS CDPATH PS4 BASH_ENV BASHOPTS ZDOTDIR",
    // Runtimes
    "CLASSPATH JAVA_HOME JAVA_OPTS JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS _JAVA_OPTIONS NODE_OPTIONS NODE_PATH",
    "PYTHONPATH PYTHONHOME PYTHONSTARTUP PYTHONUSERBASE PYTHONWARNINGS PYTHONBREAKPOINT PERL5* PERLLIB",
    "RUBYLIB RUBYOPT GEM_HOME GEM_PATH BUNDLE_GEMFILE PHPRC PHP_INI_SCAN_DIR LUA_INIT* LUA_PATH* LUA_CPATH*",
    "DOTNET_STARTUP_HOOKS CORECLR_* GIT_SSH GIT_SSH_COMMAND GIT_EXEC_PATH GIT_CONFIG*",
    // Trust
    "OPENSSL_CONF OPENSSL_ENGINES OPENSSL_MODULES SSL_CERT_FILE SSL_CERT_DIR NODE_EXTRA_CA_CERTS HOLDFAST_*",
];

fn is_controlling(name: &str) -> bool {
    let mut patterns = CONTROLLING.iter().flat_map(|line| line.split(' '));
    patterns.any(|pattern| pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start)))
}

/// A flag of the commands that set variables.
#[derive(Debug, Args)]
pub(super) struct AllowArg {
    /// Let a key set this variable, although it controls the program, as PATH, HOME, LD_PRELOAD and NODE_OPTIONS do
    #[arg(long, value_name = "NAME[,NAME]", value_delimiter = ',')]
    allow: Vec<String>,
}

impl AllowArg {
    pub(super) const fn is_given(&self) -> bool {
        !self.allow.is_empty()
    }

    /// Returns the values by the names of their variables.
    pub(super) fn variables(
        &self,
        values: Files,
        keeps_case: impl Fn(&str) -> bool,
    ) -> Result<Files, String> {
        let mut variables = Files::new();
        let mut keys = BTreeMap::new();
        for (key, value) in values {
            let name = key.replace(|c: char| !c.is_alphanumeric(), "_");
            let name = if keeps_case(&key) { name } else { name.to_uppercase() };
            if value.contains(&0) {
                return Err(format!("the value of {key:?} contains a NUL byte; use `holdfast config sync`"));
            }
            if name.len() + value.len() + 2 > VARIABLE_BYTES_MAX {
                return Err(format!(
                    "{key:?} exceeds {VARIABLE_BYTES_MAX} bytes; use `holdfast config sync`"
                ));
            }
            if let Some(other) = keys.insert(name.clone(), key.clone()) {
                return Err(format!("both {other:?} and {key:?} would be the variable {name}"));
            }
            variables.insert(name, value);
        }
        keys.retain(|name, _| is_controlling(name) && !self.allow.contains(name));
        let Some((name, key)) = keys.first_key_value() else { return Ok(variables) };
        let all = Vec::from_iter(keys.keys().map(String::as_str)).join(",");
        Err(format!(
            "{key:?} would set {name}, which controls the program; rename the key, or add --allow {all}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::is_controlling;

    #[test]
    fn ordinary_settings_do_not_control_a_program() {
        for name in ["PATH", "HOME", "LD_PRELOAD", "LD_AUDIT", "BASH_ENV", "PERL5OPT", "HOLDFAST_ENDPOINT"] {
            assert!(is_controlling(name), "{name}");
        }
        for name in ["", "path", "ENV", "USER", "DB_PATH", "HOME_PAGE", "LDAP_URL", "NODE_ENV", "HTTP_PROXY"]
        {
            assert!(!is_controlling(name), "{name}");
        }
    }
}
