//! TLS and passwords, with a real server on the loopback interface.

use std::fs;

use anyhow::Result;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use testkit::Port;

use crate::customers::{CUSTOMERS, CustomerMethods, names};
use crate::site::{Site, database, doctor_names, stop, with_tables};

#[tokio::test(flavor = "multi_thread")]
async fn tls_verifies_the_server_and_never_falls_back_to_plain_text() -> Result<()> {
    let authority = new_authority("ours")?;
    let mut secure = Site::new()?;
    let key = KeyPair::generate()?;
    let certificate = CertificateParams::new(["localhost".to_owned()])?.signed_by(&key, &authority)?;
    secure.postgres.write("server.crt", &certificate.pem())?;
    secure.postgres.write("server.key", &key.serialize_pem())?;
    let secure_port = listen(&mut secure, "ssl=on")?;
    let mut plain = Site::new()?;
    let plain_port = listen(&mut plain, "ssl=off")?;

    let roots = tempfile::tempdir()?;
    fs::write(roots.path().join("ours.pem"), authority.pem())?;
    fs::write(roots.path().join("other.pem"), new_authority("other")?.pem())?;
    let table = |name, server: &str, port: &Port, file: &str| -> Result<_> {
        let options = format!("sslmode=require&sslrootcert={}", roots.path().join(file).display());
        let url = format!("postgres://shop:{server}:{}/postgres?{options}", port.number);
        Ok((name, names(&database(&url).build()?, name)))
    };
    let app = with_tables([
        table("verified", "hunter2@localhost", &secure_port, "ours.pem")?,
        table("stranger", "hunter2@localhost", &secure_port, "other.pem")?,
        table("misnamed", "hunter2@127.0.0.1", &secure_port, "ours.pem")?,
        table("mistyped", "hunter3@localhost", &secure_port, "ours.pem")?,
        table("downgraded", "hunter2@localhost", &plain_port, "ours.pem")?,
    ])?;
    let node = secure.start(app).await?;
    node.get(CUSTOMERS).key("1").rename("Ada".into()).await?;

    secure.expect("SELECT * FROM verified", "1|Ada").await?;
    let is_encrypted = "SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE application_name = 'clusterluck'";
    secure.expect(is_encrypted, "t").await?;
    let expected = [
        ("stranger", "UnknownIssuer"),
        ("misnamed", "not valid for name"),
        ("mistyped", "password authentication failed"),
        ("downgraded", "server does not support TLS"),
    ];
    let report = doctor_names(&node, &expected).await?;
    assert!(!report.contains("hunter"), "{report}");
    let views = "SELECT viewname FROM pg_views WHERE schemaname = 'public'";
    assert_eq!(secure.postgres.query(views)?, "verified");
    assert_eq!(plain.postgres.query(views)?, "");
    stop(node).await;
    Ok(())
}

fn new_authority(name: &str) -> Result<CertifiedIssuer<'static, KeyPair>> {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Ok(CertifiedIssuer::self_signed(parameters, KeyPair::generate()?)?)
}

/// Restarts the server with a port, at which it asks an ordinary role for its password. It would accept plain text there.
fn listen(site: &mut Site, ssl: &str) -> Result<Port> {
    let port = Port::reserve()?;
    site.postgres
        .query("CREATE ROLE shop LOGIN PASSWORD 'hunter2'; GRANT CREATE ON SCHEMA public TO shop")?;
    site.postgres.stop()?;
    site.postgres.write("pg_hba.conf", "local all all trust\nhost all all 127.0.0.1/32 scram-sha-256\n")?;
    site.postgres.start_with(port.number, &["listen_addresses=127.0.0.1", ssl])?;
    Ok(port)
}
