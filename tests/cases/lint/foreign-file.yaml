# A file that belongs to another tool.
# exit: 0
apiVersion: 0.1.0
kind: example.org/app
name: shop
