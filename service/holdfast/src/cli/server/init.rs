//! `holdfast init`: writes the secrets and the settings of a secured cluster on hosts.

use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;

use clap::Args;
use holdfast_cli::{output, shell_word};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::pki;

use crate::cli::server::secure_files::{NODE_NAME, SecureFiles};

/// The flags of `holdfast init`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  holdfast init /etc/holdfast n1.example.org n2.example.org n3.example.org
  holdfast init /etc/holdfast n4.example.org")]
pub(crate) struct InitArgs {
    /// Folder for the files. It is created if needed
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// DNS name or IP address of each host, as clients and the other nodes dial it
    #[arg(value_name = "HOST", required = true, value_parser = host)]
    hosts: Vec<String>,
}

fn host(text: &str) -> Result<String, &'static str> {
    // A certificate reports its names in this form.
    let host = text
        .trim_matches(['[', ']'])
        .parse()
        .map_or_else(|_| text.to_lowercase(), |ip: IpAddr| ip.to_string());
    pki::server_name(&host)
        .map_err(|_| "expected a DNS name or an IP address, without a scheme or a port")?;
    if host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
        return Err("no client can dial a wildcard address");
    }
    Ok(host)
}

/// Runs the command. In a folder that may be in use, it makes no new secret but a certificate, if that is due or lacks a host.
pub(super) fn run(InitArgs { dir, hosts }: &InitArgs) -> Result<(), Fatal> {
    if !dir.exists() && dir.to_str().is_some_and(|dir| dir.contains('.') && host(dir).is_ok()) {
        let dir = dir.display();
        return Err(Fatal::new(
            ExitReason::Usage,
            format!(
                "the first argument is the folder, and {dir} looks like a host; for a folder, write ./{dir}"
            ),
        ));
    }
    let absolute = std::path::absolute(dir).map_err(|error| SecureFiles::at(dir.clone()).failed(&error))?;
    let files = SecureFiles::at(absolute);
    let has_settings = files.path("node.yaml").exists();
    let is_new = !has_settings && !files.path("tls.crt").exists();
    let is_issued = if is_new { files.prepare(hosts) } else { files.renew_only(hosts) }?;
    if !has_settings {
        write_settings(&files, hosts).map_err(|error| files.failed(&error))?;
    }
    let quoted = |name| shell_word(&files.path(name).to_string_lossy());
    let dir = dir.display();
    output::line(&match (is_new, is_issued) {
        (false, false) if !has_settings => format!("wrote     node.yaml to {dir}, and kept its secrets"),
        (true, _) => format!(
            "ready     {dir} has a CA, a certificate, keys, the admin token, node.yaml and client.env\n\
             next      copy that folder to each host, and start a node there with that host's name:\n            \
             holdfast serve --config {} --advertise-host {}\n          \
             then form the cluster from here:\n            . {}\n            holdfast cluster bootstrap",
            quoted("node.yaml"),
            hosts[0],
            quoted("client.env"),
        ),
        (false, true) => format!(
            "wrote     a new certificate to {dir}, which also has the names of the earlier one\n\
             next      copy tls.crt and tls.key to each host, whose node reloads them; a new host needs the whole folder,\n          and a place among the endpoints of client.env"
        ),
        (false, false) => {
            format!("the certificate in {dir} has these names and is not due; nothing was changed")
        }
    })
}

fn write_settings(files: &SecureFiles, hosts: &[String]) -> io::Result<()> {
    let is_ipv6 = |host: &String| host.parse::<Ipv6Addr>().is_ok();
    let url =
        |host| if is_ipv6(host) { format!("https://[{host}]:7700") } else { format!("https://{host}:7700") };
    let variables = [
        ("HOLDFAST_ENDPOINT", Vec::from_iter(hosts.iter().map(url)).join(",")),
        ("HOLDFAST_CA_FILE", files.ca().to_string_lossy().into_owned()),
        ("HOLDFAST_TOKEN_FILE", files.admin_token().to_string_lossy().into_owned()),
    ];
    files.add(
        "client.env",
        &variables.map(|(name, value)| format!("export {name}={}\n", shell_word(&value))).concat(),
    )?;

    let any = if hosts.iter().any(is_ipv6) { "[::]" } else { "0.0.0.0" };
    let settings = format!(
        "# The same on every host. Give each node its own --advertise-host.
data-dir: /var/lib/holdfast
api-addr: '{any}:7700'
peer-addr: '{any}:7701'
gossip-addr: '{any}:7702'
access: enforced
tls-name: {NODE_NAME}
tls-cert-file: tls.crt
tls-key-file: tls.key
tls-ca-file: ca.crt
peer-key-file: peer.key
gossip-key-file: gossip.key
admin-token-file: admin.token
"
    );
    files.add("node.yaml", &settings)
}
