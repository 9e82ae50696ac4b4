//! The settings of the routes `/kv` and `/services`.

use quorra_net::options::HttpApiOptions;

use super::{Config, syntax};

impl Config {
    /// The options of the HTTP API. They are parsed from [`Config::given`], because a new field would break
    /// programs that build a `Config`.
    pub(crate) fn http_api(&self) -> HttpApiOptions {
        let text = |flag: &str| {
            let value = self.given.iter().find_map(|it| it.strip_prefix(flag)?.strip_prefix('='));
            value.filter(|it| !it.is_empty())
        };
        let boolean = |flag| text(flag).and_then(syntax::boolean);
        let mut options = HttpApiOptions::default();
        options.is_enabled = boolean("enable-http-api") != Some(false);
        options.trusts_certificates = boolean("http-api-cert-auth") == Some(true);
        if let Some(prefix) = text("catalog-prefix") {
            options.catalog_prefix = format!("{}/", prefix.strip_suffix('/').unwrap_or(prefix));
        }
        options
    }
}
