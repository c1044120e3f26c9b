//! Rewrites the unary methods of tonic's generated stubs to go through `fairlead_proto::unary`. Signatures stay as they are.
//!
//! tonic-build has no option for this. If a new version generates other code, the build fails here.

use std::path::Path;
use std::{fs, io};

/// Server methods that keep their own copy of tonic's code, which spares each call five small allocations.
const HOT: [&str; 3] = ["RangeSvc(inner)", "PutSvc(inner)", "TxnSvc(inner)"];

/// Rewrites all files in `directory`. `module` is the path of `fairlead_proto::unary` in the crate that includes them.
pub(crate) fn rewrite(directory: &Path, module: &str) -> io::Result<()> {
    let mut is_changed = false;
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let code = fs::read_to_string(&path)?;
        let shared = clients(&code, module).and_then(|code| servers(&code, module));
        let shared = shared.ok_or_else(|| io::Error::other(format!("unexpected stub code in {}", path.display())))?;
        is_changed |= shared != code;
        fs::write(path, shared)?;
    }
    if is_changed { Ok(()) } else { Err(io::Error::other(format!("found no unary method in {}", directory.display()))) }
}

fn clients(mut code: &str, module: &str) -> Option<String> {
    let mut output = String::new();
    while let Some((before, after)) = code.split_once("self.inner.unary(req, path, codec)") {
        // The method starts by waiting for `self.inner` and creating a codec. `call` does both.
        let (head, body) = before.rsplit_once("self.inner")?;
        let request = &body[body.find("let path")?..];
        output += &format!("{head}{request}{module}::call(&mut self.inner, req, path)");
        code = after;
    }
    Some(output + code)
}

fn servers(mut code: &str, module: &str) -> Option<String> {
    let mut output = String::new();
    while let Some((before, after)) = code.split_once("grpc.unary(method, req)") {
        let (head, body) = before.rsplit_once("let fut = async move")?;
        let method = body.split_once("let method = ")?.1.split_once(';')?.0;
        let rest = after.split_once("Box::pin(fut)")?.1;
        if HOT.contains(&method) {
            output += code.strip_suffix(rest)?;
        } else {
            output += &format!(
                "{head}{module}::serve({method}, req, {module}::Settings {{ accept_compression_encodings, \
                 send_compression_encodings, max_decoding_message_size, max_encoding_message_size }})"
            );
        }
        code = rest;
    }
    Some(output + code)
}
