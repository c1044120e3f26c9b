//! The controllers that work with node agents on volumes. The binder is in `fairlead-cluster`.

use fairlead_client::controller::Start;

mod attach;
mod expand;
mod local;

/// The controllers, by the names that `--controllers` takes.
pub const CONTROLLERS: &[(&str, Start<Settings>)] = &[
    ("persistentvolume-attach-detach-controller", |context, settings| Box::pin(attach::run(context, settings))),
    ("persistentvolume-expander-controller", |context, _| Box::pin(expand::run(context))),
    ("local-volume-provisioner-controller", |context, _| Box::pin(local::run(context))),
];

/// The controllers' flags.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    disables_force_detach: bool,
}

impl Settings {
    /// Sets a flag, named without leading dashes. `None` if no controller has it, an error if the value is invalid.
    pub fn set(&mut self, flag: &str, value: &str) -> Option<Result<(), String>> {
        (flag == "disable-force-detach-on-timeout").then(|| {
            self.disables_force_detach = match value {
                "1" | "t" | "T" | "true" | "True" | "TRUE" => true,
                "0" | "f" | "F" | "false" | "False" | "FALSE" => false,
                _ => return Err(format!("must be true or false, but is {value:?}")),
            };
            Ok(())
        })
    }
}
