//! The access list of a file names only the user and the system, and inherits nothing.

#![expect(unsafe_code, reason = "the standard library cannot give a new file an access list")]

use std::{
    fs::{self, File},
    io,
    os::windows::{
        ffi::OsStrExt,
        io::{AsRawHandle, FromRawHandle, OwnedHandle},
    },
    path::{self, Path},
    ptr::{null_mut, slice_from_raw_parts},
};

use windows_sys::Win32::{
    Foundation::{GENERIC_WRITE, INVALID_HANDLE_VALUE, LocalFree},
    Security::{
        Authorization::{
            ConvertSidToStringSidW, ConvertStringSecurityDescriptorToSecurityDescriptorW, SDDL_REVISION_1,
        },
        GetTokenInformation, SECURITY_ATTRIBUTES, TOKEN_QUERY, TOKEN_USER, TokenUser,
    },
    Storage::FileSystem::{CREATE_ALWAYS, CREATE_NEW, CreateFileW, FILE_ATTRIBUTE_NORMAL, FILE_SHARE_READ},
    System::Threading::{GetCurrentProcess, OpenProcessToken},
};

use super::Existing;

pub(super) fn open(path: &Path, existing: Existing) -> io::Result<File> {
    let name = Vec::from_iter(path::absolute(path)?.as_os_str().encode_wide().chain([0]));
    let list = format!("D:P(A;;FA;;;{})(A;;FA;;;SY)", user_sid()?);
    let list = Vec::from_iter(list.encode_utf16().chain([0]));
    let disposition = match existing {
        Existing::Emptied => CREATE_ALWAYS,
        Existing::Refused => CREATE_NEW,
    };
    let mut descriptor = null_mut();
    // SAFETY: Both texts end with a zero. The descriptor is freed once, after its last use, and the handle gets one owner.
    unsafe {
        check(ConvertStringSecurityDescriptorToSecurityDescriptorW(
            list.as_ptr(),
            SDDL_REVISION_1,
            &mut descriptor,
            null_mut(),
        ))?;
        let attributes = SECURITY_ATTRIBUTES {
            nLength: size_of::<SECURITY_ATTRIBUTES>() as u32,
            lpSecurityDescriptor: descriptor,
            bInheritHandle: 0,
        };
        let handle = CreateFileW(
            name.as_ptr(),
            GENERIC_WRITE,
            FILE_SHARE_READ,
            &attributes,
            disposition,
            FILE_ATTRIBUTE_NORMAL,
            null_mut(),
        );
        let file = if handle == INVALID_HANDLE_VALUE {
            Err(io::Error::last_os_error())
        } else {
            Ok(File::from_raw_handle(handle))
        };
        LocalFree(descriptor);
        file
    }
}

/// It is for temporary files, and each user has a directory of their own for those.
pub fn create_dir(path: &Path) -> io::Result<()> {
    fs::create_dir(path)
}

/// The user of this process, as `S-1-5-21-…`. The owner of a file would not do: that of an elevated process is a group.
fn user_sid() -> io::Result<String> {
    // It is aligned for a pointer, and longer than the longest identifier.
    let mut user = [0_usize; 64];
    let (mut token, mut bytes, mut text) = (null_mut(), 0, null_mut());
    // SAFETY: Each call writes within the given sizes, and its result is read only after a success. The text ends with a zero.
    unsafe {
        check(OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &mut token))?;
        let token = OwnedHandle::from_raw_handle(token);
        check(GetTokenInformation(
            token.as_raw_handle(),
            TokenUser,
            user.as_mut_ptr().cast(),
            size_of_val(&user) as u32,
            &mut bytes,
        ))?;
        check(ConvertSidToStringSidW((*user.as_ptr().cast::<TOKEN_USER>()).User.Sid, &mut text))?;
        let length = (0..).take_while(|at| *text.add(*at) != 0).count();
        let sid = String::from_utf16_lossy(&*slice_from_raw_parts(text, length));
        LocalFree(text.cast());
        Ok(sid)
    }
}

fn check(has_succeeded: i32) -> io::Result<()> {
    if has_succeeded == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
