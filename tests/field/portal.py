"""python3 portal.py LISTEN TARGET: a proxy for plain HTTP.

While the file `answer` contains a status, the proxy answers every request with this status and a web page. It appends
the first line of each request to the file `requests`.
"""
import http.client, http.server, pathlib, sys, urllib.parse


class Portal(http.server.BaseHTTPRequestHandler):
    def forward(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        with open("requests", "a") as requests:
            print(self.requestline, file=requests)
        answer = pathlib.Path("answer")
        if answer.exists():
            status, body = int(answer.read_text()), b"<html>Please sign in</html>"
            headers = [("content-type", "text/html"), ("location", "/"), ("content-length", len(body))]
        else:
            address = urllib.parse.urlsplit(self.path)._replace(scheme="", netloc="").geturl()
            core = http.client.HTTPConnection("127.0.0.1", int(sys.argv[2]))
            core.request(self.command, address, body, dict(self.headers))
            response = core.getresponse()
            status, headers, body = response.status, response.getheaders(), response.read()
        self.send_response_only(status)
        for name, value in headers:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = do_PUT = forward


http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Portal).serve_forever()
