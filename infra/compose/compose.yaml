services:
  pop:
    image: localhost/pop
    command: [serve, app.example.org, "app:80"]
    ports: ["80:80", "443:443"]
    sysctls:
      net.ipv4.ip_unprivileged_port_start: 0
    volumes: ["pop:/data"]
    depends_on: [app]
    restart: unless-stopped
    stop_grace_period: 1m
  app:
    image: docker.io/library/nginx:stable # stands for your application
    restart: unless-stopped

volumes:
  pop:
