//! What classes of volumes tell their driver, and who that is.
//!
//! Source: k8s.io/kubernetes `pkg/apis/storage/validation/validation.go` (`validateProvisioner`, `validateParameters`).

use fairlead_api::field::Error;

use crate::check::{Cursor, names};
use crate::strategy::Errors;

const COUNT_MAX: usize = 512;
const BYTES_MAX: usize = 256 << 10;

/// Complains unless it is there and can be the name of a driver.
pub(super) fn driver(name: &Cursor<'_>, errors: &mut Errors) {
    match name.text() {
        "" => name.required(errors, ""),
        // Upstream also shows it as it is judged.
        text => {
            let text = text.to_lowercase();
            errors.extend(
                names::qualified(&text).into_iter().map(|said| Error::invalid(name.path(), text.as_str(), said)),
            );
        }
    }
}

/// Complains about parameters that are too many, too long or without a name.
pub(super) fn valid(parameters: &Cursor<'_>, errors: &mut Errors) {
    if parameters.len() > COUNT_MAX {
        errors.push(Error::too_long(parameters.path(), COUNT_MAX));
        return;
    }
    if parameters.has("") {
        errors.push(Error::invalid(parameters.path(), "", "field can not be empty."));
    }
    if parameters.entries().map(|(name, value)| name.len() + value.text().len()).sum::<usize>() > BYTES_MAX {
        errors.push(Error::too_long(parameters.path(), BYTES_MAX));
    }
}
