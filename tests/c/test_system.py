"""The C library with Eigen, SUNDIALS, Fortran and CMake, under valgrind. `.ci/run c` runs this file."""

import re
import shutil

import pytest
from toolchain import PREFIX, ROOT, build, eigen, output, sundials

from test_library import HERE, STRICT


def checked(*command: object) -> str:
    """Run a program under valgrind, and fail on an error or a leak."""
    return output("valgrind", "--quiet", "--error-exitcode=99", "--leak-check=full", *command).strip()


def test_header_is_up_to_date_and_declares_exactly_the_exported_functions():
    header = (ROOT / "clients/c/include/weir.h").read_text(encoding="utf-8")
    assert output("cbindgen", "--quiet", ROOT / "clients/c") == header, "see clients/c/cbindgen.toml"
    declared = re.findall(r"^\w.*?(weir_\w+)\(", header, re.MULTILINE)
    exported = output("nm", "--dynamic", "--defined-only", "--just-symbols", PREFIX / "lib/libweir.so").split()
    assert sorted(declared) == sorted(exported)


@pytest.mark.parametrize(("language", "suffix"), [("c", ".c"), ("cpp", ".cpp"), ("fortran", ".f90")])
def test_program_of_the_manual_prints_its_stated_output(example, tmp_path, language, suffix):
    source, expected = example(language, suffix)
    assert checked(build(source, tmp_path, *STRICT, *(eigen() if language == "cpp" else []))) == expected


def test_interface_has_no_memory_error_or_leak(tmp_path):
    checked(build(HERE / "interface.c", tmp_path, "-pthread"))


def test_eigen_adapters_match_the_solvers_of_eigen(tmp_path):
    checked(build(HERE / "eigen.cpp", tmp_path, *STRICT, *eigen()))


def test_sundials_adapter_reports_failures_and_follows_the_pattern(tmp_path):
    checked(build(HERE / "sundials.c", tmp_path, *STRICT, *sundials()))


def test_cvode_takes_the_same_steps_as_with_klu(tmp_path):
    program = build(ROOT / "benches/c/brusselator.c", tmp_path, "-O1", *sundials())
    _, expected, steps = output(program, 16, "amd").split()
    for solver in "weir", "weir-csr":
        _, found, own_steps = checked(program, 16, solver).split()
        assert (float(found), own_steps) == (pytest.approx(float(expected), rel=1e-9), steps)


def test_cmake_finds_both_libraries_in_a_moved_tree(tmp_path):
    moved = shutil.copytree(PREFIX, tmp_path / "moved", symlinks=True)
    output("cmake", "-S", HERE / "package", "-B", tmp_path / "build", f"-DCMAKE_PREFIX_PATH={moved}")
    output("cmake", "--build", tmp_path / "build")
    assert "libweir" not in output("ldd", tmp_path / "build/with_static")
    assert str(moved) in output("ldd", tmp_path / "build/with_weir")
    for program in "with_weir", "with_static":
        checked(tmp_path / "build" / program)
