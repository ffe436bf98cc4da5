//! A program that uses rustls itself, beside running bots. The step `providers` of `.ci/long`
//! builds it outside the workspace, once with each provider.
//!
//! Usage: `own-tls DIRECTORY PROVIDER`, where `PROVIDER` is the one that the bots should use.

use interbot_host::blocking::Wait;
use interbot_host::{Builder, TlsConfig};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [_, dir, provider] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: own-tls DIRECTORY PROVIDER".into());
    };
    let ann = Builder::new(format!("{dir}/ann"))
        .name("ann")
        .listen("127.0.0.1:0")
        .create()
        .start_blocking()?;
    ann.ready().wait()?;
    let bob = Builder::new(format!("{dir}/bob"))
        .name("bob")
        .join(ann.invite().wait()?)
        .start_blocking()?;
    bob.ready().wait()?;

    let preferred = TlsConfig::crypto_provider().kx_groups[0].name();
    let is_hybrid = preferred == rustls::NamedGroup::X25519MLKEM768;
    assert_eq!(is_hybrid, provider == "aws-lc-rs");

    // The choice of the process's provider is the program's. Without one, `builder` panics unless
    // rustls has the feature of exactly one provider.
    assert!(rustls::crypto::CryptoProvider::get_default().is_none());
    #[allow(deprecated, reason = "existing programs and their libraries call it")]
    let _ = rustls::ClientConfig::builder()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();

    bob.stop().wait()?;
    ann.stop().wait()?;
    Ok(())
}
