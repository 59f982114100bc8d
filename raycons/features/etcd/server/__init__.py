"""Serves gRPC and JSON on one port. It handles calls and messages, and doesn't depend on the store.

contract        the interface between the server and its services
limits          the limits on connections and requests
listening       listens on the port
connections     the sockets, and the limits that they share
tls             encrypts and decrypts in memory, without I/O
http1           an HTTP/1.1 connection
http2           an HTTP/2 connection
frames          HTTP/2 frames
headers         HTTP/2 header blocks (HPACK)
streams         HTTP/2 streams and flow control
exchange        one request and its response
routing         routes a request to a gRPC call, a JSON call or a page
calls           the lifecycle that both kinds of calls share
grpc_calls      gRPC calls
json_calls      JSON calls
json_messages   converts messages to and from JSON
"""
