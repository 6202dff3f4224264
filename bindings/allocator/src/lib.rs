//! mimalloc, with settings for a library in the process of another program.
//!
//! The defaults of mimalloc suit a server: it reserves 1 GiB of address space, and asks Linux for huge pages. Each thread
//! of the program that makes a call would then keep some MiB.
//!
//! The settings are made at the first allocation, so they do not depend on how the package is built. By then the loader has
//! initialised mimalloc. If huge pages were turned off before that, mimalloc would turn them off for the whole process.
//! Only its table of pages, about 2 MiB, is mapped earlier and may get a huge page.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_long;
use std::sync::atomic::{AtomicBool, Ordering};

use mimalloc::{MiMalloc, option_set, sys};

/// The address space that mimalloc reserves at a time. It doubles this size after every eight arenas.
const ARENA_KIB: c_long = 64 * 1024;

static IS_CONFIGURED: AtomicBool = AtomicBool::new(false);

/// The global allocator of a package.
pub struct GuestAllocator;

#[inline]
fn configured_allocator() -> MiMalloc {
    if !IS_CONFIGURED.load(Ordering::Acquire) {
        configure();
    }
    MiMalloc
}

/// Several threads may run this at once, because all set the same values.
#[cold]
fn configure() {
    option_set(sys::mi_option_allow_thp, 0);
    option_set(sys::mi_option_arena_reserve, ARENA_KIB);
    // Linux can be set to use huge pages without being asked. It then takes one at the first write to any aligned 2 MiB that
    // are writable as a whole. So an arena becomes writable only as far as it is used.
    option_set(sys::mi_option_arena_eager_commit, 0);
    IS_CONFIGURED.store(true, Ordering::Release);
}

#[allow(unsafe_code, reason = "the trait and its methods are unsafe")]
// SAFETY: each method passes its arguments to the same method of `MiMalloc`, which keeps the trait's rules.
unsafe impl GlobalAlloc for GuestAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the rules of this method.
        unsafe { configured_allocator().alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the rules of this method.
        unsafe { configured_allocator().alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller keeps the rules of this method, so `MiMalloc` has allocated `pointer`.
        unsafe { MiMalloc.realloc(pointer, layout, new_size) }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller keeps the rules of this method, so `MiMalloc` has allocated `pointer`.
        unsafe { MiMalloc.dealloc(pointer, layout) }
    }
}

/// Returns unused memory to the system. mimalloc does this only during later allocations, and none may follow after a
/// database is closed.
pub fn release_unused_memory() {
    mimalloc::collect(true);
}
