# A new image goes to one cluster first, and to the others after an approval. The quickstart does not apply this file.
# Apply it, change the image, and run `hanse plan -f` with it. Then apply it again and run `hanse rollout status blog -w`.
apiVersion: core.oam.dev/v1beta1
kind: Application
metadata:
  name: blog
  namespace: default
spec:
  components:
    - name: blog
      type: webservice
      properties:
        # In the simulated clusters of the quickstart, pods of the image nginx:crash crash.
        image: nginx:1.29
        cpu: 50m
        memory: 32Mi
  policies:
    - name: all
      type: topology
      properties:
        clusterLabelSelector: {}
    # Without this policy, the waves have 1, 2, 4, 8 … clusters, and both times are 60s.
    - name: careful
      type: rollout
      properties:
        # How long a cluster has to be healthy, and how long a fault has to last before it counts.
        soak: 10s
        failAfter: 10s
        waves:
          - name: canary
            count: 1
          # Begins after `hanse approve blog`.
          - name: rest
            approval: true
            maxConcurrent: 50%
