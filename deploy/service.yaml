# Every server answers for every session, so clients need no affinity.
apiVersion: v1
kind: Service
metadata:
  name: weir
spec:
  selector: {app: weir}
  ports:
    - {name: http, port: 3000, targetPort: http}
