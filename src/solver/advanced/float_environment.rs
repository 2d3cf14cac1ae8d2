//! The floating-point environment of a host program.
//!
//! The solver computes with infinities and NaN on purpose, and its error bounds assume rounding to nearest. A
//! host may trap those exceptions, as with `feenableexcept` or gfortran's `-ffpe-trap`, or round differently.

/// Runs `work` with all floating-point traps masked and with rounding to nearest. Restores the thread's
/// settings and exception flags afterward, also after a panic.
///
/// A setting that flushes subnormal numbers to 0 stays in effect. Threads that `work` starts inherit the masked
/// traps. It has no effect on processors other than x86-64 and AArch64.
///
/// # Examples
/// ```
/// use weir_solver::{Factorization, Matrix, advanced};
///
/// let a = Matrix::from_triplets(1, [(0, 0, 2.0)]);
/// let lu = advanced::with_masked_traps(|| Factorization::new(a))?;
/// assert_eq!(lu.order(), 1);
/// # Ok::<(), weir_solver::Error>(())
/// ```
pub fn with_masked_traps<T>(work: impl FnOnce() -> T) -> T {
    let restore = Restore(registers::read());
    registers::write(registers::masked(restore.0));
    call_opaquely(work)
}

/// Gives the calling thread the default floating-point environment for good, with gradual underflow. This suits
/// the start handler of a thread pool, whose threads would inherit the settings of whichever call starts them.
pub fn reset_float_environment() {
    registers::write(registers::DEFAULT);
}

/// Keeps the compiler from moving the arithmetic of `work` across the changes of the environment.
#[inline(never)]
fn call_opaquely<T>(work: impl FnOnce() -> T) -> T {
    std::hint::black_box(work)()
}

struct Restore(registers::State);

impl Drop for Restore {
    fn drop(&mut self) {
        registers::write(self.0);
    }
}

#[cfg(target_arch = "x86_64")]
mod registers {
    use std::arch::asm;

    /// The register MXCSR.
    pub(super) type State = u32;

    pub(super) const DEFAULT: State = EXCEPTION_MASKS;

    const EXCEPTION_MASKS: State = 0x1F80;
    const ROUNDING_MODE: State = 0x6000;

    pub(super) fn masked(state: State) -> State {
        (state | EXCEPTION_MASKS) & !ROUNDING_MODE
    }

    pub(super) fn read() -> State {
        let mut state = 0;
        // SAFETY: the instruction writes only the four bytes of `state`.
        unsafe { asm!("stmxcsr [{}]", in(reg) &raw mut state, options(nostack)) };
        state
    }

    pub(super) fn write(state: State) {
        // SAFETY: `state` is the host's own, or nearer than that to the default that Rust assumes.
        unsafe { asm!("ldmxcsr [{}]", in(reg) &raw const state, options(nostack)) };
    }
}

#[cfg(target_arch = "aarch64")]
mod registers {
    use std::arch::asm;

    /// The registers FPCR and FPSR.
    #[derive(Clone, Copy)]
    pub(super) struct State {
        control: u64,
        status: u64,
    }

    pub(super) const DEFAULT: State = State { control: 0, status: 0 };

    const TRAPS: u64 = 0x9F00;
    const ROUNDING_MODE: u64 = 0xC0_0000;

    pub(super) fn masked(state: State) -> State {
        State { control: state.control & !(TRAPS | ROUNDING_MODE), ..state }
    }

    pub(super) fn read() -> State {
        let control;
        let status;
        // SAFETY: the instructions only read registers.
        unsafe {
            asm!("mrs {}, fpcr", "mrs {}, fpsr", out(reg) control, out(reg) status, options(nostack))
        };
        State { control, status }
    }

    pub(super) fn write(State { control, status }: State) {
        // SAFETY: the state is the host's own, or nearer than that to the default that Rust assumes.
        unsafe {
            asm!("msr fpcr, {}", "msr fpsr, {}", in(reg) control, in(reg) status, options(nostack))
        };
    }
}

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
mod registers {
    #[derive(Clone, Copy)]
    pub(super) struct State;

    pub(super) const DEFAULT: State = State;

    pub(super) fn masked(state: State) -> State {
        state
    }

    pub(super) fn read() -> State {
        State
    }

    pub(super) fn write(_: State) {}
}
