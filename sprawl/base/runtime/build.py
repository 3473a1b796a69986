"""Reports whether this installation runs the compiled data path. `tools/compiled.py` compiles this module too."""

from typing import Final

IS_COMPILED: Final = not __file__.endswith((".py", ".pyc"))
