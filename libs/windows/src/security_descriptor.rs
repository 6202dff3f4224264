//! Security descriptors: the permissions of files and folders.

use std::ffi::OsStr;
use std::io;
use std::mem::size_of;
use std::os::windows::io::{AsRawHandle, FromRawHandle, OwnedHandle};
use std::ptr::null_mut;

use windows_sys::Win32::Foundation::LocalFree;
use windows_sys::Win32::Security::Authorization::{
    ConvertSidToStringSidW, ConvertStringSecurityDescriptorToSecurityDescriptorW, SDDL_REVISION_1,
};
use windows_sys::Win32::Security::{
    GetTokenInformation, PSECURITY_DESCRIPTOR, SECURITY_ATTRIBUTES, TOKEN_QUERY, TOKEN_USER,
    TokenUser,
};
use windows_sys::Win32::System::Threading::{GetCurrentProcess, OpenProcessToken};

use crate::path::to_wide_nul_terminated;

/// The user of a process has at most this many words of data: an address, flags, and a SID of 68 bytes.
const TOKEN_USER_WORDS: usize = 16;

/// What permissions apply to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    File,
    /// A folder, and everything that is created in it.
    Folder,
}

/// Memory that the system has allocated. It is freed when this is dropped.
pub struct LocalAllocation(pub *mut std::ffi::c_void);

#[allow(unsafe_code, reason = "a call of the system")]
impl Drop for LocalAllocation {
    fn drop(&mut self) {
        // SAFETY: the memory came from a call whose documentation asks for `LocalFree`, and it is freed only here.
        unsafe { LocalFree(self.0) };
    }
}

/// Permissions for the user of this process, the system and the administrators, as root has them on Unix. Permissions of the
/// folder above are not inherited.
pub struct PrivateSecurityDescriptor {
    descriptor: LocalAllocation,
}

impl PrivateSecurityDescriptor {
    #[allow(unsafe_code, reason = "a call of the system")]
    pub fn new(kind: ObjectKind) -> io::Result<Self> {
        let user = with_process_user(sid_text)??;
        // Security Descriptor Definition Language: a protected list that allows (A) all access to files (FA). Entries are
        // inherited by files (OI) and folders (CI).
        let inheritance_flags = if kind == ObjectKind::Folder { "OICI" } else { "" };
        let entries =
            [&*user, "SY", "BA"].map(|trustee| format!("(A;{inheritance_flags};FA;;;{trustee})"));
        let text = to_wide_nul_terminated(OsStr::new(&format!("D:P{}", entries.concat())))?;
        let mut descriptor: PSECURITY_DESCRIPTOR = null_mut();
        // SAFETY: the text ends with a zero, `descriptor` is valid for writes, and the length is not wanted.
        let status = unsafe {
            ConvertStringSecurityDescriptorToSecurityDescriptorW(
                text.as_ptr(),
                SDDL_REVISION_1,
                &mut descriptor,
                null_mut(),
            )
        };
        match status {
            0 => Err(io::Error::last_os_error()),
            _ => Ok(PrivateSecurityDescriptor { descriptor: LocalAllocation(descriptor) }),
        }
    }

    pub fn descriptor(&self) -> PSECURITY_DESCRIPTOR {
        self.descriptor.0
    }

    /// For a call that creates something with these permissions. Valid as long as `self`.
    pub fn attributes(&self) -> SECURITY_ATTRIBUTES {
        SECURITY_ATTRIBUTES {
            nLength: size_of::<SECURITY_ATTRIBUTES>() as u32,
            lpSecurityDescriptor: self.descriptor(),
            bInheritHandle: 0,
        }
    }
}

/// Calls `callback` with the user of this process.
#[allow(unsafe_code, reason = "calls of the system")]
pub fn with_process_user<T>(callback: impl FnOnce(&TOKEN_USER) -> T) -> io::Result<T> {
    let mut token = null_mut();
    // SAFETY: the handle of the own process is always valid, and `token` is valid for writes.
    if unsafe { OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &mut token) } == 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call has opened the handle, and nothing else closes it.
    let token = unsafe { OwnedHandle::from_raw_handle(token) };
    let mut user = [0_u64; TOKEN_USER_WORDS];
    let buffer_bytes = size_of_val(&user) as u32;
    let mut returned_bytes = 0;
    // SAFETY: `user` is valid for writes of `buffer_bytes` bytes.
    let status = unsafe {
        let user = user.as_mut_ptr().cast();
        GetTokenInformation(
            token.as_raw_handle(),
            TokenUser,
            user,
            buffer_bytes,
            &mut returned_bytes,
        )
    };
    if status == 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call has written a `TOKEN_USER`, for which words of 8 bytes are aligned. Its SID is in the same memory.
    Ok(callback(unsafe { &*user.as_ptr().cast::<TOKEN_USER>() }))
}

/// The SID of a user as text, such as `S-1-5-21-…-1001`.
#[allow(unsafe_code, reason = "a call of the system")]
fn sid_text(user: &TOKEN_USER) -> io::Result<String> {
    let mut text = null_mut();
    // SAFETY: the SID is valid, and `text` is valid for writes.
    if unsafe { ConvertSidToStringSidW(user.User.Sid, &mut text) } == 0 {
        return Err(io::Error::last_os_error());
    }
    let _free_text_on_drop = LocalAllocation(text.cast());
    // SAFETY: the text ends with a zero, and is freed after this.
    let units = (0..).map(|index| unsafe { *text.add(index) }).take_while(|unit| *unit != 0);
    let units: Vec<u16> = units.collect();
    String::from_utf16(&units).map_err(io::Error::other)
}
