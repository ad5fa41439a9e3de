"""A WSGI application that reads the whole request, and answers with the size of its body."""


def application(environ, start_response):
    body = str(len(environ["wsgi.input"].read())).encode()
    start_response("200 OK", [("Cache-Control", "no-store"), ("Content-Length", str(len(body)))])
    return [body]
