"""The entry point for componentize-py: exports the `service` of `src/app.py`.

The top level runs at build time, and every instance starts from a snapshot of the result.
"""

import gc

from vnode._exports import program
from vnode._exports.commands import Batch, Service, Vnode

__all__ = ["Batch", "Service", "Vnode"]

# componentize-py looks here for the class of each exported interface.
if "app" in program.FEATURES:
    from vnode._exports.procedures import App as App
    from vnode._exports.procedures import Signatures as Signatures
    from vnode._exports.text import Text as Text
    from vnode._exports.workflows import Workflows as Workflows
if "migration" in program.FEATURES:
    from vnode._exports.migration import Migration as Migration

with program.building():
    if "source" not in program.FEATURES:
        # A declaration that the contract cannot express should fail the build, and not a deploy.
        Vnode().describe()

# Freeze the heap, or garbage collection would write to the snapshot pages that instances share.
gc.collect()
gc.freeze()
