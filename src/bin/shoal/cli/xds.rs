//! `shoal xds`: configures gRPC clients.

use super::Exit;
use super::support::args::Common;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use serde_json::{Value, json};
use shoal::client::Address;

/// Commands of `shoal xds`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Xds {
    /// Print a bootstrap file for gRPC clients
    Bootstrap(Bootstrap),
}

/// Flags of `shoal xds bootstrap`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The bootstrap file tells gRPC clients where the agent is. Point GRPC_XDS_BOOTSTRAP at the\n\
    file, and have clients connect to xds:///SERVICE. This command does not contact the agent.\n\
    Use --socket to put a different address in the file, such as the one given to `shoal agent --xds`.\n\n\
    Example:\n  shoal xds bootstrap --socket tcp://127.0.0.1:8502 > /etc/grpc-xds.json"
)]
pub(crate) struct Bootstrap {
    #[command(flatten)]
    common: Common,
}

pub(super) fn xds(command: &Xds, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let Xds::Bootstrap(args) = command;
    let server = match args.common.reader(output)?.address() {
        Address::Unix(path) => format!("unix:{}", std::path::absolute(path)?.display()),
        Address::Tcp { host, port, .. } => shoal::client::Endpoint::join(host, *port),
    };
    let host = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    output.json(&bootstrap(&server, &host.unwrap_or_default()))?;
    Ok(Exit::Done)
}

fn bootstrap(server: &str, host: &str) -> Value {
    json!({
        "xds_servers": [{
            "server_uri": server,
            "channel_creds": [{ "type": "insecure" }],
            "server_features": ["xds_v3"],
        }],
        // The agent knows the zone of its host. But the client for Node.js refuses a node without `locality`.
        "node": { "id": host, "locality": {} },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_has_the_fields_that_some_clients_demand() {
        let file = bootstrap("unix:/run/shoal/agent.sock", "web-1");
        assert_eq!(file["node"], json!({ "id": "web-1", "locality": {} }));
        for field in ["server_uri", "channel_creds", "server_features"] {
            assert!(!file["xds_servers"][0][field].is_null(), "{field}");
        }
    }
}
