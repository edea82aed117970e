# Three nodes of quoit. docs/how-to/kubernetes.md explains how to use them. First create the secrets, once:
#   kubectl create secret generic quoit --from-literal=secret=$(openssl rand -hex 32) \
#     --from-literal=password=$(openssl rand -hex 32)
apiVersion: v1
kind: Service
metadata: {name: quoit, labels: {app: quoit}}
spec:
  selector: {app: quoit}
  sessionAffinity: ClientIP # All connections of a client go to one node.
  ports: [{name: redis, port: 7379}]
---
apiVersion: v1
kind: Service
metadata: {name: quoit-nodes, labels: {app: quoit}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # The nodes must find one another before any of them is ready.
  selector: {app: quoit}
  ports: [{name: redis, port: 7379}, {name: admin, port: 7400}, {name: peers, port: 7401}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: quoit, labels: {app: quoit}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: quoit}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: quoit, labels: {app: quoit}}
spec:
  replicas: 3
  serviceName: quoit-nodes
  podManagementPolicy: Parallel # A node is ready only when a majority runs.
  minReadySeconds: 5
  # With `whenScaled: Delete`, scaling to 0 would delete all data.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  selector: {matchLabels: {app: quoit}}
  template:
    metadata: {labels: {app: quoit}}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 120 # More than QUOIT_STOP_WAIT_S.
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor # Machines that take no pods do not count.
          labelSelector: {matchLabels: {app: quoit}}
      containers:
        - name: quoit
          image: quoit:0.1.0
          args: [serve]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            # Without the cluster's domain, which each pod's resolver adds.
            - {name: DOMAIN, value: quoit-nodes.$(NAMESPACE).svc}
            - {name: QUOIT_NAME, value: $(POD)}
            - {name: QUOIT_HOST, value: $(POD).$(DOMAIN)}
            # The founders. Never change this list: every further pod joins by itself.
            - name: QUOIT_PEERS
              value: 1=quoit-0.$(DOMAIN):7401,2=quoit-1.$(DOMAIN):7401,3=quoit-2.$(DOMAIN):7401
            - {name: QUOIT_AUTO_JOIN, value: "true"}
            - {name: QUOIT_CLUSTER_ID, value: quoit}
            - name: QUOIT_TLS_NAMES
              value: >-
                quoit,quoit.$(NAMESPACE),quoit.$(NAMESPACE).svc,quoit.$(NAMESPACE).svc.cluster.local,
                quoit-nodes,quoit-nodes.$(NAMESPACE),$(DOMAIN),$(DOMAIN).cluster.local,
                $(POD).quoit-nodes,$(POD).quoit-nodes.$(NAMESPACE),$(POD).$(DOMAIN).cluster.local
            - {name: QUOIT_DATA_DIR, value: /data/node}
            # /tmp is read-only, and `quoit sql import` converts some files in a temporary copy.
            - {name: TMPDIR, value: /data}
            - {name: QUOIT_SECRET_FILE, value: /secrets/secret}
            - {name: QUOIT_PASSWORD_FILE, value: /secrets/password}
            - {name: QUOIT_STOP_WAIT_S, value: "90"}
          ports:
            - {name: redis, containerPort: 7379}
            - {name: admin, containerPort: 7400}
            - {name: peers, containerPort: 7401}
          startupProbe:
            httpGet: {path: /livez, port: admin, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: admin, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources: {requests: {cpu: 500m, memory: 1Gi}, limits: {memory: 1Gi}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes: [{name: secrets, secret: {secretName: quoit, defaultMode: 0440}}]
  volumeClaimTemplates:
    - metadata: {name: data, labels: {app: quoit}}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
