//! The flags of the gateway, CORS, profiles and traces.

use ::http::uri::{Authority, Uri};
use fairlead_store::config::Invalid;
use fairlead_store::http;

use crate::etcd_flags::settings::Settings;

pub(super) fn read(flags: &Settings) -> Result<http::Settings, Invalid> {
    let mut settings = http::Settings::default();
    settings.gateway = flags.flag("enable-grpc-gateway")?;
    settings.cors = flags.list("cors");
    settings.cors.iter().try_for_each(|origin| check_origin(origin)).map_err(|error| error.at(flags.place("cors")))?;
    settings.pprof = flags.flag("enable-pprof")?;
    if flags.flag("enable-distributed-tracing")? {
        settings.tracing = Some(tracing(flags)?);
    }
    Ok(settings)
}

/// A browser sends its origin without a path, so an entry with one would never match.
fn check_origin(origin: &str) -> Result<(), Invalid> {
    let is_bare = |uri: Uri| {
        uri.scheme().zip(uri.authority()).is_some_and(|(scheme, authority)| format!("{scheme}://{authority}") == origin)
    };
    if origin == "*" || origin.parse().is_ok_and(is_bare) {
        return Ok(());
    }
    Err(Invalid::new(
        format!("invalid origin {origin:?}"),
        "an origin is a scheme, a host and an optional port, without a path",
        "https://app.example.com:8443, or *",
    ))
}

fn tracing(flags: &Settings) -> Result<http::Tracing, Invalid> {
    let mut tracing = http::Tracing::default();
    tracing.address = flags.read("distributed-tracing-address", |text| match text.parse::<Authority>() {
        Ok(address) if address.port().is_some() => Ok(text.to_owned()),
        _ => Err(Invalid::new(format!("invalid address {text:?}"), "it is not host:port", "localhost:4317")),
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
