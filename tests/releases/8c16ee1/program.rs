//! A program that uses what release 8c16ee1 added to the Rust API.

use shoal_client::Service;
use shoal_client::sandbox::Sandbox;

pub(crate) async fn run_sandbox(shoal: &str) -> Result<(), Box<dyn std::error::Error>> {
    let sandbox = Sandbox::start_with(shoal, &["--hosts", "web,main,spare"]).await?;
    let [web, main, spare] = sandbox.hosts() else { return Err("expected three hosts".into()) };
    main.client().register(Service::new("db").port(5432)).await?;
    spare.client().register(Service::new("db").port(5432).priority(1)).await?;
    web.wait_for("db", &[main]).await?;

    main.power_off().await?;

    web.wait_for("db", &[spare]).await?;
    assert_eq!(web.client().resolve("db").await?[0].address, spare.ip.to_string());
    assert!(spare.command("true").status()?.success());
    assert!(sandbox.report().await?.contains(&main.name));
    Ok(())
}
