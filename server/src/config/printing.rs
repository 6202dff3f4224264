//! Writes settings as TOML, for `--print-config`, the folder of a server, its recovery folder and invitations.

use super::{Config, SETTINGS, Setting};
use crate::add_ons::AddOns;

impl Config {
    /// The configuration as TOML for display, with a description of each setting. An address with a password is left out.
    pub fn to_documented_toml(&self) -> String {
        self.redacted().to_toml(SETTINGS)
    }

    /// A copy that others may see. It lacks `follow.address`, unless that is known to have no password.
    pub(crate) fn redacted(&self) -> Config {
        let mut redacted = self.clone();
        let address = &self.follow.address;
        let is_printable = address.is_empty()
            || AddOns::of_program().iter().any(|it| it.is_address_without_password(address));
        if !is_printable {
            "(not shown, because it contains a password)".clone_into(&mut redacted.follow.address);
        }
        redacted
    }

    /// These settings with their descriptions and their true values, for a file that is as secret as the master key.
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
