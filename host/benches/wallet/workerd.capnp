using Workerd = import "/workerd/workerd.capnp";

const config :Workerd.Config = (
  services = [
    (name = "main", worker = .wallets),
    (name = "data", disk = (writable = true)),
    # The worker reaches no network.
    (name = "internet", network = (allow = [])),
  ],
  sockets = [(name = "http", http = (), service = "main")],
);

const wallets :Workerd.Worker = (
  modules = [(name = "worker.mjs", esModule = embed "worker.mjs")],
  compatibilityDate = "2026-12-01",
  durableObjectNamespaces = [(className = "Wallet", uniqueKey = "wallets", enableSql = true)],
  durableObjectStorage = (localDisk = "data"),
  bindings = [(name = "wallets", durableObjectNamespace = "Wallet")],
);
