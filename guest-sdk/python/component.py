"""The entry point for componentize-py: exports the `service` of `src/app.py`.

The top level runs at build time, and every instance starts from a snapshot of the result.
"""

import gc

from vnode._exports import program
from vnode._exports.commands import Vnode

# Importing these modules registers their classes as the component's exports.
if "app" in program.FEATURES:
    from vnode._exports import procedures, text, workflows  # noqa: F401
if "migration" in program.FEATURES:
    from vnode._exports import migration  # noqa: F401

with program.building():
    if "source" not in program.FEATURES:
        # A declaration that the contract cannot express should fail the build, and not a deploy.
        Vnode().describe()

# Freeze the heap, or garbage collection would write to the snapshot pages that instances share.
gc.collect()
gc.freeze()
