"""What libraries expect of their platform: files to import and read, an event loop, and HTTP."""
