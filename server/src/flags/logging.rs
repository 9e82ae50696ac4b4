//! `--log-level`, `--log-outputs` and the other logging flags.

use log::LevelFilter;

use super::values::Values;
use crate::logging::{self, Format, Output, Rotation};

/// Logging. What only etcd 3.4 has is read where its successor says nothing.
pub(super) fn read(
    values: &Values<'_>,
    warnings: &mut Vec<String>,
) -> Result<logging::Settings, String> {
    let level = values.text("log-level");
    let level = logging::level(&level).ok_or_else(|| {
        format!("unrecognized level: {level:?}: --log-level must be debug, info, warn or error")
    })?;
    let outputs = match values.text("log-outputs") {
        unsaid if unsaid == "default" => values.text("log-output"),
        said => said,
    };
    let outputs = Output::parse_list(&outputs)?;
    let rotates = values.boolean("enable-log-rotation");
    let files = outputs.iter().filter(|output| matches!(output, Output::File(_))).count();
    if rotates && (files > 1 || (files == 0 && outputs.len() == 1)) {
        let reason = "--log-outputs requires a single file path when --enable-log-rotation is set";
        return Err(reason.into());
    }
    let rotation =
        rotates.then(|| Rotation::read(&values.text("log-rotation-config-json"), warnings));
    Ok(logging::Settings {
        level: if values.boolean("debug") { LevelFilter::Debug } else { level },
        format: match values.text("log-format").as_str() {
            "console" => Format::Console,
            _ => Format::Json,
        },
        outputs,
        rotation: rotation.transpose()?,
    })
}
