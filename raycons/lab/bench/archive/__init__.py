"""The overhead of an archive, and the time to restore from it, with a real S3 server.

measuring   the measurements, and the report
minio       runs that server on this host
proxy       delays and counts the requests to the server
"""
