//! Files and folders that only the user of this process can open, apart from the system and its administrators.

use std::fs::File;
use std::io;
use std::os::windows::io::FromRawHandle;
use std::path::Path;
use std::ptr::null_mut;

use windows_sys::Win32::Foundation::{
    ERROR_SUCCESS, GENERIC_READ, GENERIC_WRITE, INVALID_HANDLE_VALUE,
};
use windows_sys::Win32::Security::Authorization::{GetNamedSecurityInfoW, SE_FILE_OBJECT};
use windows_sys::Win32::Security::{
    ACCESS_ALLOWED_ACE, ACL, DACL_SECURITY_INFORMATION, EqualSid, GetAce, INHERIT_ONLY_ACE,
    IsWellKnownSid, OWNER_SECURITY_INFORMATION, PROTECTED_DACL_SECURITY_INFORMATION, PSID,
    SetFileSecurityW, TOKEN_USER, WinBuiltinAdministratorsSid, WinCreatorOwnerRightsSid,
    WinLocalSystemSid,
};
use windows_sys::Win32::Storage::FileSystem::{
    CREATE_NEW, CreateDirectoryW, CreateFileW, FILE_ATTRIBUTE_NORMAL, FILE_SHARE_DELETE,
    FILE_SHARE_READ, FILE_SHARE_WRITE,
};

use crate::path::to_extended_length_path;
use crate::security_descriptor::{
    LocalAllocation, ObjectKind, PrivateSecurityDescriptor, with_process_user,
};

/// The types of list entries that allow and that deny access.
const ALLOW_ACE_TYPE: u8 = 0;
const DENY_ACE_TYPE: u8 = 1;

/// Creates a private file, and opens it for reading and writing. Fails if it exists.
#[allow(unsafe_code, reason = "calls of the system")]
pub fn create_private_file(path: &Path) -> io::Result<File> {
    let path = to_extended_length_path(path)?;
    let private_descriptor = PrivateSecurityDescriptor::new(ObjectKind::File)?;
    let attributes = private_descriptor.attributes();
    // As the standard library does, so that the file can be renamed and deleted while it is open.
    let share_mode = FILE_SHARE_READ | FILE_SHARE_WRITE | FILE_SHARE_DELETE;
    // SAFETY: the path ends with a zero, and `attributes` is valid during the call.
    let handle = unsafe {
        CreateFileW(
            path.as_ptr(),
            GENERIC_READ | GENERIC_WRITE,
            share_mode,
            &attributes,
            CREATE_NEW,
            FILE_ATTRIBUTE_NORMAL,
            null_mut(),
        )
    };
    if handle == INVALID_HANDLE_VALUE {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call has opened the handle, and nothing else closes it.
    Ok(unsafe { File::from_raw_handle(handle) })
}

/// Creates a private folder. Everything that is created in it later is private, too.
#[allow(unsafe_code, reason = "a call of the system")]
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    let path = to_extended_length_path(path)?;
    let private_descriptor = PrivateSecurityDescriptor::new(ObjectKind::Folder)?;
    let attributes = private_descriptor.attributes();
    // SAFETY: the path ends with a zero, and `attributes` is valid during the call.
    let status = unsafe { CreateDirectoryW(path.as_ptr(), &attributes) };
    if status == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Makes an existing file private.
#[allow(unsafe_code, reason = "a call of the system")]
pub fn make_private(path: &Path) -> io::Result<()> {
    let path = to_extended_length_path(path)?;
    let private_descriptor = PrivateSecurityDescriptor::new(ObjectKind::File)?;
    let security_information = DACL_SECURITY_INFORMATION | PROTECTED_DACL_SECURITY_INFORMATION;
    // SAFETY: the path ends with a zero, and the descriptor is valid during the call.
    let status = unsafe {
        SetFileSecurityW(path.as_ptr(), security_information, private_descriptor.descriptor())
    };
    if status == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Whether only its owner, the user of this process, the system and its administrators have access to a file or a folder.
#[allow(unsafe_code, reason = "calls of the system")]
pub fn is_private(path: &Path) -> io::Result<bool> {
    let path = to_extended_length_path(path)?;
    let mut owner = null_mut();
    let mut acl = null_mut::<ACL>();
    let mut descriptor = null_mut();
    // SAFETY: the path ends with a zero, the three results are valid for writes, and the others are not wanted.
    let code = unsafe {
        GetNamedSecurityInfoW(
            path.as_ptr(),
            SE_FILE_OBJECT,
            OWNER_SECURITY_INFORMATION | DACL_SECURITY_INFORMATION,
            &mut owner,
            null_mut(),
            &mut acl,
            null_mut(),
            &mut descriptor,
        )
    };
    if code != ERROR_SUCCESS {
        return Err(io::Error::from_raw_os_error(code.cast_signed()));
    }
    // `owner` and `acl` are parts of it.
    let _free_descriptor_on_drop = LocalAllocation(descriptor);
    if acl.is_null() {
        // A file without a list is open to everybody.
        return Ok(false);
    }
    // SAFETY: the system has returned a valid list.
    let ace_count = unsafe { (*acl).AceCount };
    with_process_user(|user| {
        for index in 0..u32::from(ace_count) {
            let mut entry = null_mut();
            // SAFETY: the list is valid and has an entry with this index.
            if unsafe { GetAce(acl, index, &mut entry) } == 0 {
                return Err(io::Error::last_os_error());
            }
            // SAFETY: the entry is in the list.
            if !unsafe { excludes_other_users(entry.cast(), owner, user) } {
                return Ok(false);
            }
        }
        Ok(true)
    })?
}

/// Whether an entry gives no access to other users.
///
/// # Safety
/// `entry` must be an entry of a valid list, and `owner` a valid SID.
#[allow(unsafe_code, reason = "calls of the system")]
unsafe fn excludes_other_users(
    entry: *const ACCESS_ALLOWED_ACE,
    owner: PSID,
    user: &TOKEN_USER,
) -> bool {
    // SAFETY: every entry begins with this header.
    let header = unsafe { (*entry).Header };
    // Permissions that only apply to new files in a folder do not open the folder itself.
    if header.AceType == DENY_ACE_TYPE || u32::from(header.AceFlags) & INHERIT_ONLY_ACE != 0 {
        return true;
    }
    if header.AceType != ALLOW_ACE_TYPE {
        // Entries with conditions are rare. They may give access.
        return false;
    }
    // SAFETY: the SID of such an entry begins at this field. All SIDs are valid.
    unsafe {
        let sid: PSID = (&raw const (*entry).SidStart).cast_mut().cast();
        EqualSid(sid, owner) != 0
            || EqualSid(sid, user.User.Sid) != 0
            || [WinLocalSystemSid, WinBuiltinAdministratorsSid, WinCreatorOwnerRightsSid]
                .into_iter()
                .any(|known| IsWellKnownSid(sid, known) != 0)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::Command;

    use super::*;

    #[test]
    fn private_files_and_folders_are_open_to_their_user_alone() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().join("private");
        create_private_dir(&dir).unwrap();
        assert!(is_private(&dir).unwrap());
        let key = dir.join("key");
        create_private_file(&key).unwrap().write_all(b"secret").unwrap();
        assert_eq!(std::fs::read(&key).unwrap(), b"secret");
        assert_eq!(create_private_file(&key).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        std::fs::write(dir.join("inherits"), "").unwrap();
        assert!(is_private(&key).unwrap() && is_private(&dir.join("inherits")).unwrap());

        // S-1-1-0 is everybody.
        let granted =
            Command::new("icacls").arg(&key).args(["/grant", "*S-1-1-0:R"]).output().unwrap();
        assert!(granted.status.success(), "{granted:?}");
        assert!(!is_private(&key).unwrap());
        make_private(&key).unwrap();
        assert!(is_private(&key).unwrap());
    }
}
