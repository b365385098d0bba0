"""The component's exports. They import the generated bindings, so they load only in a component."""
