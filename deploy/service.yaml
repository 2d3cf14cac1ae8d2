# Any node can serve any session, so no session affinity is needed.
apiVersion: v1
kind: Service
metadata:
  name: weir
spec:
  selector: {app: weir}
  ports:
    - {name: http, port: 3000, targetPort: http}
