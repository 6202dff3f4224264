//! Loads the configuration. Each source overrides the ones before it: defaults, a TOML file, environment variables
//! (`BLOCKDB_LIMITS_CALLS_MAX` is `calls_max` of `[limits]`), flags. Unknown settings are refused; the error names the
//! setting and, for files, the line.

use std::io::Read;
use std::path::PathBuf;

use blockdb::{Error, Result};
use toml::{Table, Value};

use super::{Config, FILE_BYTES_MAX, SETTINGS, file};

/// The sources of a configuration. A running server reads them again to reload it.
#[derive(Clone, Debug, Default)]
pub struct ConfigSources {
    /// A TOML file.
    pub file: Option<PathBuf>,
    /// Environment variables. Those without the prefix `BLOCKDB_SECTION_` of a section are ignored.
    pub environment: Vec<(String, String)>,
    /// The flag `--listen`.
    pub listen: Option<String>,
    /// The flag `--certs`: a folder that `blockdb certs` has created.
    pub certs: Option<PathBuf>,
    /// The flag `--auth`.
    pub auth: bool,
    /// The flag `--insecure`.
    pub insecure: bool,
}

impl ConfigSources {
    /// Loads and checks the configuration. `invalid_argument` names what is wrong.
    pub fn load(&self) -> Result<Config> {
        let config = self.load_without_validation()?;
        config.validate()?;
        Ok(config)
    }

    /// Loads the configuration without checking it as a whole. Another process than the server may lack variables that
    /// some settings need, such as the credentials of a bucket.
    pub fn load_without_validation(&self) -> Result<Config> {
        let text = self.read_file_text()?;
        let mut config = match &self.file {
            Some(path) => file::parse(&text, path)?,
            None => Config::default(),
        };
        for (name, text) in &self.environment {
            apply_variable(&mut config, name, text)?;
        }
        if let Some(listen) = &self.listen {
            config.server.listen = listen.clone();
        }
        if let Some(folder) = &self.certs {
            let tls = &mut config.tls;
            for (setting, name, is_needed) in [
                (&mut tls.certificate, "server.crt", true),
                (&mut tls.key, "server.key", true),
                (&mut tls.authority, "ca.crt", true),
                (&mut tls.node_certificate, "node.crt", false),
                (&mut tls.node_key, "node.key", false),
            ] {
                let path = folder.join(name);
                if is_needed || path.exists() {
                    *setting = path.to_string_lossy().into_owned();
                }
            }
        }
        config.auth.required |= self.auth;
        config.insecure = self.insecure;
        Ok(config)
    }

    /// The content of the file, so that the caller notices changes. Empty if there is no file.
    #[allow(clippy::disallowed_methods, reason = "a file of the operator's, not the database's")]
    pub fn read_file_text(&self) -> Result<String> {
        let Some(path) = &self.file else { return Ok(String::new()) };
        let read_error = |detail: std::io::Error| {
            Error::invalid(format!("the configuration {} cannot be read: {detail}", path.display()))
        };
        let mut text = Vec::new();
        let file = std::fs::File::open(path).map_err(read_error)?;
        file.take(FILE_BYTES_MAX + 1).read_to_end(&mut text).map_err(read_error)?;
        match text.len() as u64 > FILE_BYTES_MAX {
            true => {
                let detail = "the size of the configuration";
                Err(Error::too_large(detail, text.len() as u64, FILE_BYTES_MAX))
            }
            false => {
                blockdb::unstable::text::decode_text(&text).map(String::from).map_err(|error| {
                    Error::invalid(format!(
                        "the configuration {} is {}",
                        path.display(),
                        error.detail()
                    ))
                })
            }
        }
    }
}

/// Applies an environment variable, if it belongs to a section of the configuration.
fn apply_variable(config: &mut Config, variable: &str, text: &str) -> Result<()> {
    let setting_name_in = |section: &str| {
        let prefix = format!("BLOCKDB_{}_", section.to_uppercase());
        variable.strip_prefix(&prefix).map(str::to_lowercase)
    };
    let Some((section, name)) = SETTINGS
        .iter()
        .find_map(|setting| Some((setting.section, setting_name_in(setting.section)?)))
    else {
        return Ok(());
    };
    let variable_error =
        |reason: String| Error::invalid(format!("the variable {variable} {reason}"));
    let table = Table::try_from(&*config).expect("every setting has a form in TOML");
    let current = table[section].get(&name);
    let advice = if name == "copy" { file::REMOVED_COPY_STEP } else { "see --print-config" };
    let current = current.ok_or_else(|| variable_error(format!("is not a setting; {advice}")))?;
    let config_with = |value: Value| -> Result<Config> {
        let mut table = table.clone();
        table[section][name.as_str()] = value;
        table.try_into().map_err(|error: toml::de::Error| {
            variable_error(format!("is invalid: {}", error.message().replace('\n', " ")))
        })
    };
    let not_a_number_error = || variable_error(format!("must be a number, found {text:?}"));
    let integer = |text: &str| text.parse().map(Value::Integer).map_err(|_| not_a_number_error());
    let items = || text.split(',').map(str::trim).filter(|item| !item.is_empty());
    let parsed = match current {
        Value::Integer(_) => integer(text)?,
        Value::Float(_) => Value::Float(text.parse().map_err(|_| not_a_number_error())?),
        Value::Boolean(_) => match text.parse() {
            Ok(flag) => Value::Boolean(flag),
            Err(_) => return Err(variable_error(format!("must be true or false, found {text:?}"))),
        },
        // An empty list does not show the type of its items, so the setting is tried with a number.
        Value::Array(_) if config_with(Value::Array(vec![Value::Integer(1)])).is_ok() => {
            Value::Array(items().map(integer).collect::<Result<_>>()?)
        }
        Value::Array(_) => Value::Array(items().map(Value::from).collect()),
        _ => Value::String(text.to_owned()),
    };
    *config = config_with(parsed)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sources_with_file(text: &str) -> (tempfile::TempDir, ConfigSources) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("blockdb.toml");
        #[allow(clippy::disallowed_methods, reason = "the file of an operator")]
        std::fs::write(&path, text).unwrap();
        (dir, ConfigSources { file: Some(path), ..ConfigSources::default() })
    }

    fn load_error(sources: &ConfigSources) -> String {
        sources.load().unwrap_err().detail().to_owned()
    }

    #[test]
    fn flags_override_the_environment_which_overrides_the_file() {
        let (_dir, mut sources) = sources_with_file(
            "[server]\nlisten = \"127.0.0.1:1\"\n[limits]\ncalls_max = 3\nqueue_max = 4\n",
        );
        sources.environment = vec![
            ("BLOCKDB_SERVER_LISTEN".to_owned(), "127.0.0.1:2".to_owned()),
            ("BLOCKDB_LIMITS_CALLS_MAX".to_owned(), "5".to_owned()),
            ("BLOCKDB_DB".to_owned(), "somewhere".to_owned()),
        ];
        let config = sources.load().unwrap();
        assert_eq!(config.server.listen, "127.0.0.1:2");
        assert_eq!((config.limits.calls_max, config.limits.queue_max), (5, 4));
        sources.listen = Some("127.0.0.1:3".to_owned());
        assert_eq!(sources.load().unwrap().server.listen, "127.0.0.1:3");
    }

    #[test]
    fn an_unknown_setting_is_refused_with_its_name_and_line() {
        let (_dir, sources) = sources_with_file("[limits]\ncalls_max = 3\nconections_max = 4\n");
        let detail = load_error(&sources);
        assert!(detail.contains("line 3") && detail.contains("conections_max"), "{detail}");
        let environment = vec![("BLOCKDB_LIMITS_CALL_MAX".to_owned(), "5".to_owned())];
        let detail = load_error(&ConfigSources { environment, ..ConfigSources::default() });
        assert!(detail.contains("BLOCKDB_LIMITS_CALL_MAX is not a setting"), "{detail}");
    }

    #[test]
    fn invalid_values_are_refused_with_their_source() {
        for (text, expected_fragment) in [
            ("[limits]\n\ncalls_max = 0", "limits.calls_max"),
            ("[limits]\n\ncalls_max = -1", "line 3"),
            ("[limits]\n\ncalls_max = \"many\"", "line 3"),
            ("[log]\nlevel = \"info,=\"", "log.level"),
            ("[log]\nlevel = \"warning\"", "error, warn, info, debug, trace"),
            ("[log]\nformat = \"xml\"", "xml"),
            ("[server]\ndurability = \"maybe\"", "server.durability"),
            ("[server]\nlisten = \"here\"", "127.0.0.1:7420"),
            ("[server]\nhosts = [\"db.example.com:443\"]", "server.hosts"),
            ("[server]\nhosts = [\"https://db.example.com\"]", "server.hosts"),
        ] {
            let detail = load_error(&sources_with_file(text).1);
            assert!(detail.contains(expected_fragment), "{text}: {detail}");
        }
    }

    #[test]
    fn a_list_in_the_environment_is_separated_by_commas() {
        let hosts = ("BLOCKDB_SERVER_HOSTS".to_owned(), "db.example.com, db.internal".to_owned());
        let sources = ConfigSources { environment: vec![hosts], ..ConfigSources::default() };
        assert_eq!(sources.load().unwrap().server.hosts, ["db.example.com", "db.internal"]);
    }

    #[test]
    fn the_type_of_a_setting_decides_whether_its_list_has_numbers() {
        let read = |name: &str, text: &str| {
            ConfigSources {
                environment: vec![(name.into(), text.into())],
                ..ConfigSources::default()
            }
            .load_without_validation()
        };
        assert_eq!(read("BLOCKDB_SERVER_HOSTS", "1, 2").unwrap().server.hosts, ["1", "2"]);
        // This setting lists the numbers of the Raft groups that scheduled backups skip.
        let groups = "BLOCKDB_BACKUP_WITHOUT_GROUPS";
        assert_eq!(read(groups, "1, 2").unwrap().backup.without_groups, [1, 2]);
        assert!(read(groups, "1, x").unwrap_err().detail().contains("must be a number"));
    }

    #[test]
    fn an_unknown_log_level_is_refused_in_the_environment_too() {
        let environment = vec![("BLOCKDB_LOG_LEVEL".to_owned(), "warning".to_owned())];
        let detail = load_error(&ConfigSources { environment, ..ConfigSources::default() });
        assert!(detail.contains("there is no level \"warning\""), "{detail}");
    }

    #[test]
    fn addresses_that_others_can_reach_are_refused() {
        for listen in ["0.0.0.0:7420", "[::]:7420", "192.0.2.1:7420", "[::ffff:127.0.0.1]:7420"] {
            let detail = load_error(&ConfigSources {
                listen: Some(listen.into()),
                ..ConfigSources::default()
            });
            assert!(detail.contains("blockdb certs") && detail.contains("--auth"), "{detail}");
        }
        for listen in ["127.0.0.1:0", "127.9.9.9:1", "[::1]:7420"] {
            ConfigSources { listen: Some(listen.into()), ..ConfigSources::default() }
                .load()
                .unwrap();
        }
    }

    #[test]
    fn the_printed_configuration_round_trips() {
        let mut config = Config::default();
        assert_eq!(sources_with_file(&config.to_documented_toml()).1.load().unwrap(), config);
        config.limits.calls_max = 7;
        config.alerts.error_share_max = 0.25;
        config.log.level = "warn".to_owned();
        config.server.hosts = vec!["db.example.com".to_owned()];
        assert_eq!(sources_with_file(&config.to_documented_toml()).1.load().unwrap(), config);
    }
}
