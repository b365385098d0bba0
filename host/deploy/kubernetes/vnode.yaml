# Three nodes with TLS. Create the secrets vnode-peer-tls and vnode-client-tls first, as
# host/docs/guides/deployment.md shows.

# Gives each pod a DNS name. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: vnode
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: vnode}
  ports:
    - {name: peer, port: 7381, targetPort: peer}
---
# Leads clients to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: vnode-client
spec:
  selector: {app.kubernetes.io/name: vnode}
  ports:
    - {name: resp, port: 7379, targetPort: resp}
    - {name: http, port: 7380, targetPort: http}
    - {name: web, port: 7382, targetPort: web}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: vnode
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: vnode}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: vnode
spec:
  serviceName: vnode
  replicas: 3
  # A new cluster needs all its seeds, so no pod may wait for another to be ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: vnode}
  template:
    metadata:
      labels: {app.kubernetes.io/name: vnode}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: vnode}
      containers:
        - name: vnode
          # Replace this with the image in your registry.
          image: vnode-host
          imagePullPolicy: IfNotPresent
          args:
            - --vnode=kv
            - --name=$(POD_NAME)
            - --peer=0.0.0.0:7381
            - --web=0.0.0.0:7382
            - --advertise=$(POD_IP):7381
            - --join=vnode-0.vnode:7381,vnode-1.vnode:7381,vnode-2.vnode:7381
            - --auto-commit
            - --tls-dir=/etc/vnode-host/peer-tls
            - --client-tls-dir=/etc/vnode-host/client-tls
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          ports:
            - {name: resp, containerPort: 7379}
            - {name: http, containerPort: 7380}
            - {name: peer, containerPort: 7381}
            - {name: web, containerPort: 7382}
          # The node keeps serving until the Service has stopped sending it clients.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          # HTTP does not answer while the store opens, which may take long after a crash.
          startupProbe:
            httpGet: {path: /healthz, port: http, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # No subPath: the kubelet would not update the files when a secret changes.
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: peer-tls, mountPath: /etc/vnode-host/peer-tls, readOnly: true}
            - {name: client-tls, mountPath: /etc/vnode-host/client-tls, readOnly: true}
      volumes:
        - name: peer-tls
          secret: {secretName: vnode-peer-tls}
        - name: client-tls
          secret: {secretName: vnode-client-tls}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
