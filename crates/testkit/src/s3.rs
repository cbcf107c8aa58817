//! A real S3 server: SeaweedFS, on the loopback interface only.

use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::{PATIENCE, Process, free_ports, until};

/// A server with the bucket `backups`, which has versioning on. Dropping it kills the server.
#[derive(Debug)]
pub struct S3Server {
    _process: Process,
    port: u16,
}

impl S3Server {
    /// Starts the program `weed` with its files in a folder, and waits until it takes uploads.
    pub fn start(weed: &Path, folder: &Path) -> Result<Self> {
        std::fs::write(folder.join("identities.json"), IDENTITIES)?;
        let mut command = Command::new(weed);
        command.current_dir(folder).args([
            "server",
            "-ip=127.0.0.1",
            "-dir=.",
            "-master.volumeSizeLimitMB=256",
        ]);
        command.args(["-s3", "-s3.config=identities.json", "-s3.port.iceberg=0", "-master.telemetry=false"]);
        let ports = free_ports::<8>()?;
        for (part, ports) in ["s3", "master", "volume", "filer"].into_iter().zip(ports.chunks(2)) {
            command.args([format!("-{part}.port={}", ports[0]), format!("-{part}.port.grpc={}", ports[1])]);
        }
        command.args(["-volume.max=32", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"]);
        let server = Self { _process: Process::silent(&mut command)?, port: ports[0] };
        for (target, body) in
            [("/backups", ""), ("/backups?versioning", VERSIONING), ("/backups/ready", "yes")]
        {
            until(PATIENCE, || server.request("PUT", target, body))?;
        }
        Ok(server)
    }

    /// Gives a command this server's address and static credentials, in place of any that it would inherit.
    pub fn configure(&self, command: &mut Command) {
        for (name, _) in std::env::vars_os() {
            let upper = name.to_string_lossy().to_ascii_uppercase();
            if upper.starts_with("AWS_") || upper.ends_with("_PROXY") {
                command.env_remove(name);
            }
        }
        command.env("AWS_ENDPOINT", format!("http://127.0.0.1:{}", self.port)).env("AWS_ALLOW_HTTP", "true");
        command.env("AWS_ACCESS_KEY_ID", "test").env("AWS_SECRET_ACCESS_KEY", "right-secret");
    }

    /// Sends an unsigned request, and returns the whole answer. A rejection is an error, unless the request has succeeded before.
    pub fn request(&self, method: &str, target: &str, body: &str) -> Result<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        // A request that gets no answer during its start is repeated soon.
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        write!(stream, "{method} {target} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
        let answer = std::io::read_to_string(stream)?;
        let is_done = answer.starts_with("HTTP/1.0 200") || answer.contains("<Code>BucketAlready");
        ensure!(is_done, "{method} {target}: {answer}");
        Ok(answer)
    }
}

const IDENTITIES: &str = r#"{"identities": [
    {"name": "anonymous", "actions": ["Admin"]},
    {"name": "test", "credentials": [{"accessKey": "test", "secretKey": "right-secret"}], "actions": ["Admin"]}]}"#;
const VERSIONING: &str = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
