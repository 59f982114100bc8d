"""What an archive costs, and how fast a cluster continues from it, with a real S3 server.

measuring   the measurements, and the report
minio       the server, on this host
proxy       delays the requests to it, and counts them
"""
