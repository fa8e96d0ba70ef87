# This pod stands for the customers and the payment provider, so the test never stops its machine.
apiVersion: v1
kind: Pod
metadata:
  name: outside
  namespace: payments
spec:
  containers:
    - name: customers
      image: RELAY_IMAGE
      args: ["--addr=127.0.0.1:3128"]
    - name: provider
      image: ONCED_IMAGE
      args: [provider, "--addr=:3000", --charge=500ms]   # slow, so that each fault interrupts charges
      readinessProbe:
        httpGet: {path: /readyz, port: 3000}
