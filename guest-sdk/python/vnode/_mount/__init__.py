"""What `vnode.wsgi` and `vnode.asgi` share."""
