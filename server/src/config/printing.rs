//! Writes settings as TOML, for `--print-config`, the folder of a server, its backups and invitations.

use super::{Config, SETTINGS, Setting};

impl Config {
    /// The configuration as TOML, with a description of each setting.
    pub fn to_documented_toml(&self) -> String {
        self.to_toml(SETTINGS)
    }

    /// These settings with their descriptions.
    pub(crate) fn to_toml<'a>(&self, settings: impl IntoIterator<Item = &'a Setting>) -> String {
        let mut text = String::new();
        let mut section = "";
        for setting in settings {
            if setting.section != section {
                section = setting.section;
                let gap = if text.is_empty() { "" } else { "\n" };
                text.push_str(&format!("{gap}[{section}]\n"));
            }
            setting.description_lines.iter().for_each(|line| text.push_str(&format!("#{line}\n")));
            text.push_str(&format!("{} = {}\n", setting.name, self.setting_value(setting)));
        }
        text
    }
}
