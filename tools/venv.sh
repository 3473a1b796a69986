#!/bin/sh
# Ensures that a virtual environment has a Python that Sprawl supports: tools/venv.sh DIRECTORY [PYTHON]
#
# Without PYTHON, it takes an installed Python, or else downloads one with uv into .cache. The supported version is the
# one in .python-version. This is a shell script because it must run without any Python.
set -eu

venv=$1
requested=${2:-}
read -r version < .python-version
supported="Python $version"
# The system's Python comes first, because pyenv compiles its own without profile-guided optimization, which costs 30%
# more CPU time.
candidates="${SYSTEM_PYTHON-/usr/bin/python3} python3 python$version"

fail() {
    printf '%s\n' "$@" >&2
    exit 1
}

# Several dependencies have no wheels for the free-threaded build.
is_supported() {
    "$1" -c "import sys, sysconfig
sys.exit('%d.%d' % sys.version_info[:2] != '$version' or bool(sysconfig.get_config_var('Py_GIL_DISABLED')))" 2>/dev/null
}

has_venv() {
    "$1" -c 'import ensurepip, venv' 2>/dev/null
}

installed_python() {
    for python in $candidates; do
        if is_supported "$python" && has_venv "$python"; then
            echo "$python"
            return
        fi
    done
}

# Prints the path of a uv that is recent enough. Its wheel works with any Python, so an unsupported one can install it.
find_uv() {
    uv python install --no-bin --help >/dev/null 2>&1 && command -v uv && return
    for python in $candidates; do
        if [ ! -x .cache/uv/bin/uv ] && has_venv "$python"; then
            { "$python" -m venv --clear .cache/uv && .cache/uv/bin/python -m pip install --quiet \
                --disable-pip-version-check --constraint deploy/constraints.txt --only-binary uv uv; } >&2 || break
        fi
    done
    [ -x .cache/uv/bin/uv ] && echo .cache/uv/bin/uv
}

downloaded_python() {
    remedy="Install $supported with its venv module (python3-venv on Debian and Ubuntu), and run make again."
    echo "Found no $supported that can create virtual environments. Getting it with uv..." >&2
    uv=$(find_uv) || fail "Error: uv is not installed or too old, and pip could not install it." "$remedy"

    export UV_PYTHON_INSTALL_DIR="$PWD/.cache/python"
    "$uv" python install --no-bin "$version" >&2 || fail "Error: uv could not download Python; see its output above." "$remedy"
    "$uv" python find --no-project --managed-python "$version" || fail "Error: uv's Python does not run here." "$remedy"
}

if is_supported "$venv/bin/python"; then
    exit 0
fi
if [ -f "$venv/pyvenv.cfg" ]; then
    echo "Replacing $venv, because its Python is missing or is not $supported." >&2
    rm -rf "$venv"
fi

if [ -n "$requested" ]; then
    is_supported "$requested" || fail \
        "Error: Sprawl needs $supported, but '$requested' is: $("$requested" --version 2>&1 | head -n 1)." \
        "Run make without PYTHON, which finds or downloads a supported version."
    has_venv "$requested" || fail \
        "Error: '$requested' cannot create virtual environments." "On Debian and Ubuntu: sudo apt-get install python3-venv"
    python=$requested
else
    python=$(installed_python)
    [ -n "$python" ] || python=$(downloaded_python)
fi

if ! "$python" -m venv --without-pip "$venv"; then
    rm -f "$venv/bin/python"
    fail "Error: '$python' could not create $venv; see its output above." "Fix the cause, and run make again."
fi
