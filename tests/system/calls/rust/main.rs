//! The Rust caller of `test_table.py`, which describes the input and the output.

use shoal_client::{CallOptions, Client, TryAnother};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

async fn send(library: &str, address: String, limit: Duration) -> Result<(), BoxError> {
    let url = format!("http://{address}/");
    match library {
        "reqwest" => {
            reqwest::Client::new().post(url).timeout(limit).send().await?.bytes().await?;
        }
        "reqwest-spawned" => {
            tokio::spawn(reqwest::Client::new().post(url).timeout(limit).send()).await??.bytes().await?;
        }
        "reqwest-is_connect" => {
            let http = reqwest::Client::builder().connect_timeout(limit / 2).timeout(limit).build()?;
            let response = http.post(url).send().await.map_err(|error| -> BoxError {
                if error.is_connect() { TryAnother::new(error).into() } else { error.into() }
            })?;
            response.bytes().await?;
        }
        "ureq" => {
            let request = ureq::post(url).config().timeout_global(Some(limit)).build();
            tokio::task::spawn_blocking(|| request.send_empty()?.body_mut().read_to_vec()).await??;
        }
        _ => {
            let exchange = async {
                let mut stream = TcpStream::connect(address).await?;
                stream.write_all(b"POST / HTTP/1.1\r\n\r\n").await?;
                stream.read_u8().await
            };
            tokio::time::timeout(limit, exchange).await??;
        }
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let library = std::env::args().nth(1).ok_or("expected a library")?;
    for line in std::io::stdin().lines() {
        let line = line?;
        let mut words = line.split(' ');
        let service = Client::connect_default()?.follow(words.next().ok_or("expected a service")?).await?;
        let options = CallOptions::new(Duration::from_secs(1)).standby();
        let options = if words.next().is_some() { options.idempotent() } else { options };
        let result =
            service.call(options, |endpoint, limit| send(&library, endpoint.to_string(), limit)).await;
        match result {
            Ok(()) => println!("ok"),
            Err(error) => println!("{error:?}"),
        }
    }
    Ok(())
}
