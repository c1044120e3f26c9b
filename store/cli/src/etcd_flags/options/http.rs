//! The flags of the gateway, CORS, profiles and traces.

use ::http::uri::Authority;
use fairlead_store::base::config::Invalid;
use fairlead_store::base::config::http;

use crate::etcd_flags::settings::Settings;

const OTLP_PORT: u16 = 4317;

pub(super) fn read(flags: &Settings) -> Result<http::Settings, Invalid> {
    let mut settings = http::Settings::default();
    settings.gateway = flags.flag("enable-grpc-gateway")?;
    settings.cors = flags.list("cors");
    settings.pprof = flags.flag("enable-pprof")?;
    if flags.flag("enable-distributed-tracing")? {
        settings.tracing = Some(tracing(flags)?);
    }
    Ok(settings)
}

fn tracing(flags: &Settings) -> Result<http::Tracing, Invalid> {
    let mut tracing = http::Tracing::default();
    tracing.address = flags.read("distributed-tracing-address", |text| {
        match text.trim_start_matches("http://").trim_end_matches('/').parse::<Authority>() {
            Ok(address) => Ok(format!("{}:{}", address.host(), address.port_u16().unwrap_or(OTLP_PORT))),
            Err(_) => Err(Invalid::new(format!("invalid address {text:?}"), "it is not host:port", "localhost:4317")),
        }
    })?;
    flags.text("distributed-tracing-service-name").clone_into(&mut tracing.service_name);
    flags.text("distributed-tracing-instance-id").clone_into(&mut tracing.instance_id);
    tracing.samples_per_million = flags.read("distributed-tracing-sampling-rate", |text| {
        let rate = crate::etcd_flags::value::unsigned(text).ok().and_then(|rate| u32::try_from(rate).ok());
        rate.filter(|rate| *rate <= 1_000_000).ok_or_else(|| {
            Invalid::new(
                format!("invalid sampling rate {text:?}"),
                "it counts samples per million calls",
                "a number from 0 to 1000000",
            )
        })
    })?;
    Ok(tracing)
}
