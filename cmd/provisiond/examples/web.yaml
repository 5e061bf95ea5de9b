# Three web servers behind haproxy. No deploy, new image, drain or lower count fails a request, because each server
# leaves the list of the proxy before it is stopped. The machines are processes of this computer, which needs Linux,
# python3 and haproxy. On a cloud, open only the port 8080 of the proxy to your users.
#
#   provisiond run
#   provisiond hosts proxy    # the site is on the port 8080 of this address
#   provisiond reload web     # after an edit of web/server.py
#   provisiond drain web-0
version: 3
run: web
home: {url: "https://127.0.0.1:8443"}
providers:
  here: {local: {}}
groups:
  web:
    count: 3
    shape: {image: v1} # a local machine ignores its image, but another name still replaces it
    files: web
    command: exec python3 server.py
    healthCommand: curl -fsSm 5 "http://$SWACTOR_HOST:8000"
  proxy:
    count: 1
    needs: [web]
    files: web-proxy
    command: sh start.sh
    healthCommand: curl -fsSm 5 "http://$SWACTOR_HOST:8081"
    changeCommand: sh "$SWACTOR_FILES/reload.sh"
