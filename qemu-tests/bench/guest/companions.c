// SPDX-License-Identifier: GPL-2.0 OR Apache-2.0
//
// The processes that run beside a measurement: they hold sockets or processes, or show that the policy is enforced.

#include <arpa/inet.h>
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "workload.h"

enum { PORT_HOLD = 4005 };

void echo(int port)
{
	struct sockaddr_in from;
	int s = far_socket(SOCK_DGRAM, port);

	say_ready();
	for (;;) {
		socklen_t len = sizeof(from);
		ssize_t n = must(recvfrom(s, buffer, sizeof(buffer), 0, (struct sockaddr *)&from, &len));

		must(sendto(s, buffer, n, 0, (struct sockaddr *)&from, len));
	}
}

static __attribute__((noreturn)) void stay(void)
{
	say_ready();
	for (;;)
		pause();
}

// Connections that are open beside the workload and carry nothing. Each client has an address and port of its own choice,
// so that there are enough of them; many clients at one address have different ports.
void hold(int sockets)
{
	enum { PORTS = 20000, FIRST = 10000 };
	struct sockaddr_in to = far_address(PORT_HOLD);
	int one = 1, l = far_socket(SOCK_STREAM, PORT_HOLD);

	must(listen(l, 16));
	for (int i = 0; i < sockets / 2; i++) {
		struct sockaddr_in from = far_address(FIRST + i % PORTS);
		int c = must(socket(AF_INET, SOCK_STREAM, 0));

		from.sin_addr.s_addr = htonl(INADDR_LOOPBACK + 1 + i / PORTS);
		must(setsockopt(c, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)));
		must(bind(c, (struct sockaddr *)&from, sizeof(from)));
		must(connect(c, (struct sockaddr *)&to, sizeof(to)));
		must(accept(l, NULL, NULL));
	}
	stay();
}

void hold_udp(int sockets)
{
	struct sockaddr_in to = far_address(PORT_HOLD);
	int sink = far_socket(SOCK_DGRAM, PORT_HOLD);

	for (int i = 0; i < sockets; i++) {
		int s = must(socket(AF_INET, SOCK_DGRAM, 0));

		exactly(sendto(s, buffer, PAYLOAD, 0, (struct sockaddr *)&to, sizeof(to)), PAYLOAD);
		exactly(recv(sink, buffer, PAYLOAD, 0), PAYLOAD);
	}
	stay();
}

void hold_unused(int sockets)
{
	for (int i = 0; i < sockets; i++)
		must(socket(AF_INET, SOCK_STREAM, 0));
	stay();
}

void hold_processes(int processes)
{
	for (int i = 0; i < processes; i++) {
		pid_t p = must(fork());

		if (p == 0) {
			must(prctl(PR_SET_PDEATHSIG, SIGKILL));
			for (;;)
				pause();
		}
	}
	stay();
}

int reach(int port, const char *from, int user)
{
	struct sockaddr_in to = far_address(port), here = far_address(0);
	struct pollfd p = { .events = POLLIN };
	int s;

	must(setuid(user));
	p.fd = s = socket(AF_INET, SOCK_DGRAM, 0);
	if (s < 0 && errno == EPERM)
		return 3;
	must(s);
	here.sin_addr.s_addr = inet_addr(from);
	must(bind(s, (struct sockaddr *)&here, sizeof(here)));
	must(sendto(s, buffer, PAYLOAD, 0, (struct sockaddr *)&to, sizeof(to)));
	if (must(poll(&p, 1, 2000)) == 0)
		return 3;
	exactly(recv(s, buffer, PAYLOAD, 0), PAYLOAD);
	return 0;
}
