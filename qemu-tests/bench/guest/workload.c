// SPDX-License-Identifier: GPL-2.0 OR Apache-2.0
//
// The workload of the kernel benchmark: one process that holds both ends of each connection and
// counts the instructions of one operation. It must run under QEMU's -icount with shift=0, where the time
// stamp counter advances by one an instruction; it checks that against CLOCK_MONOTONIC and fails if not.
// It must never know of DSI: it is the same program in every configuration.
//
// usage: workload measure            every operation; one line "op NAME INSTRUCTIONS LOWEST HIGHEST TIMES" each
//        workload sctp               the operations over SCTP, which "measure" leaves out
//        workload udp_outside        only a UDP round trip between the namespaces OUTSIDE; nat_udp_outside is the same
//        workload host               flows to a server between the same namespaces; beside_host: the same on loopback
//        workload new_outside PREFIX SERVER   new flows between the same namespaces, as PREFIXtcp_crc and PREFIXudp_stub
//        workload reach_outside FROM TO   exit 0 if a datagram passes between these addresses of theirs; 3 if it is denied
//        workload pods               long batches of three operations between the devices "near" and "far"
//        workload reach PORT FROM USER   exit 0 if a datagram to 127.0.0.1:PORT, sent by this user from this local
//                                    address, comes back; 3 if nothing arrives, or it may not be sent
//        workload echo PORT          answers datagrams at 127.0.0.1:PORT until it is killed
//        workload hold N             opens N/2 TCP connections to itself, prints "ready" and keeps both ends of each
//        workload hold_udp N         as hold, with N UDP sockets, each of which has sent a datagram
//        workload hold_unused N      as hold, with N sockets that are never used
//        workload hold_processes N   as hold, with N processes
//        workload serve KIND         the server of shapes.c for udp, tcp, sctp or unix
//        workload turns              some operations on all CPUs in turn (turns.c); one line "window NAME OPERATIONS" each
//        workload stress NAME        the same for one of the floods of shapes.c, or for tcp_near_limit
//        workload files              the operations of files.c; one line "op ..." each
//        workload accounts           the operations of accounts.c
//        workload paced_opens        the median and the 99th percentile of one open in 10 ms
//        workload open FILE ACCESS   exit 0 if the file can be opened to "read" or "write"; 3 if that is denied
//        workload loopback           only brings the loopback device up
//        workload profile_begin      starts the profile of other programs; profile_end stops it
//        workload exit               does nothing
//        workload exec LEFT ALL T0   inner step of the execve operation
// With dsi_bench_sockets=N in its environment it starts "hold N" first, between sockets of its own, and measures two
// operations more: there and back through sockets that are older than those N.
// With dsi_bench_veth in its environment it measures the network's operations once more, as veth_NAME: from the device
// "near" to the device "far" of the name space FAR. Then it measures the operations of shapes.c.
// With dsi_bench_path=nat or =wireguard in its environment it measures a few network operations and nothing else: as
// service_NAME and masq_NAME, or as wg_NAME and wg6_NAME. dsi-bench-init's path.rs sets up these networks.
// With dsi_bench_only=NAME,NAME... in its environment it measures only those operations.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/ethtool.h>
#include <linux/sockios.h>
#include <net/if.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>
#include <x86intrin.h>

#include "workload.h"

enum { CLIENTS = 16, BATCHES = 21, PORT_OLD = 4006 };

static const char *self;
static const char *only; // the operations to measure, separated by commas; NULL: all

#define FAR "/run/netns/far"
#define OUTSIDE "/run/netns/outside"
#define CONTAINER "/run/netns/container"

// The way between clients and servers: what its operations' names begin with, the two addresses, and the two name spaces.
static struct way {
	const char *prefix;
	in_addr_t near, far;
	int near_net, far_net;
} way = { "", INADDR_LOOPBACK, INADDR_LOOPBACK, -1, -1 };

void die(const char *what)
{
	printf("fault %s: %s\n", what, strerror(errno));
	exit(2);
}

// Whether the name of a selected operation begins with `text`, and with `is_whole` also ends there.
static bool selects(const char *text, bool is_whole)
{
	size_t n = strlen(text);

	for (const char *name = only; name && *name; name += strcspn(name, ",")) {
		name += *name == ',';
		if (strncmp(name, text, n) == 0 && (!is_whole || strcspn(name, ",") == n))
			return true;
	}
	return !only;
}

bool is_selected(const char *what)
{
	return selects(what, true);
}

void say_ready(void)
{
	printf("ready\n");
	fflush(stdout);
}

static uint64_t monotonic(void)
{
	struct timespec t;

	clock_gettime(CLOCK_MONOTONIC, &t);
	return (uint64_t)t.tv_sec * 1000000000u + t.tv_nsec;
}

// The kernel's own clock must have seen about as many nanoseconds as the counter has seen instructions.
static void check_clock(void)
{
	volatile uint64_t spin = 0;
	uint64_t m = monotonic(), c = __rdtsc();
	double ratio;

	for (int i = 0; i < 20000000; i++)
		spin += i;
	c = __rdtsc() - c;
	m = monotonic() - m;
	ratio = (double)c / (double)m;
	if (ratio < 0.995 || ratio > 1.005) {
		printf("fault the counter ran %.4f times as fast as CLOCK_MONOTONIC: is this -icount shift=0?\n", ratio);
		exit(2);
	}
}

int by_value(const void *a, const void *b)
{
	double x = *(const double *)a, y = *(const double *)b;

	return x < y ? -1 : x > y;
}

// Where a profiler (profile.c) begins and ends to count; they do nothing themselves.
__attribute__((noinline)) void profile_begin(void) { __asm__ volatile(""); }
__attribute__((noinline)) void profile_end(void) { __asm__ volatile(""); }

// Runs BATCHES batches of `n` and reports the median batch, divided by `n * units`: the timer tick and
// other work of the kernel falls into some batches and not into others.
void measure(const char *what, int n, double units, void (*op)(void))
{
	double batch[BATCHES];
	char name[32];

	snprintf(name, sizeof(name), "%s%s", way.prefix, what);
	if (!is_selected(name))
		return;
	for (int i = 0; i < n; i++)
		op();
	profile_begin();
	for (int b = 0; b < BATCHES; b++) {
		uint64_t t = __rdtsc();

		for (int i = 0; i < n; i++)
			op();
		batch[b] = (double)(__rdtsc() - t) / n / units;
	}
	profile_end();
	qsort(batch, BATCHES, sizeof(batch[0]), by_value);
	printf("op %s %.1f %.1f %.1f %.0f\n", name, batch[BATCHES / 2], batch[0], batch[BATCHES - 1], BATCHES * n * units);
}

static struct sockaddr_in address(in_addr_t host, int port)
{
	struct sockaddr_in a = { .sin_family = AF_INET, .sin_port = htons(port) };

	a.sin_addr.s_addr = htonl(host);
	return a;
}

struct sockaddr_in far_address(int port)
{
	return address(way.far, port);
}

static void enter(int net)
{
	if (net >= 0)
		must(setns(net, CLONE_NEWNET));
}

static int bound_at(int type, struct sockaddr_in a)
{
	int one = 1, s = must(socket(AF_INET, type, 0));

	must(setsockopt(s, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)));
	must(bind(s, (struct sockaddr *)&a, sizeof(a)));
	return s;
}

int far_socket(int type, int port)
{
	int s;

	enter(way.far_net);
	s = bound_at(type, far_address(port));
	enter(way.near_net);
	return s;
}

static void loopback_up(void)
{
	struct ifreq r = { .ifr_name = "lo" };
	int s = must(socket(AF_INET, SOCK_DGRAM, 0));

	must(ioctl(s, SIOCGIFFLAGS, &r));
	if (!(r.ifr_flags & IFF_UP)) {
		r.ifr_flags |= IFF_UP;
		must(ioctl(s, SIOCSIFFLAGS, &r));
	}
	close(s);
}

char buffer[BULK];
static int a, b;
static struct sockaddr_in addr_a, addr_b;

static void udp_connected(void)
{
	exactly(send(a, buffer, PAYLOAD, 0), PAYLOAD);
	exactly(recv(b, buffer, PAYLOAD, 0), PAYLOAD);
	exactly(send(b, buffer, PAYLOAD, 0), PAYLOAD);
	exactly(recv(a, buffer, PAYLOAD, 0), PAYLOAD);
}

static void udp_unconnected(void)
{
	struct sockaddr_in from;
	socklen_t len = sizeof(from);

	exactly(sendto(a, buffer, PAYLOAD, 0, (struct sockaddr *)&addr_b, sizeof(addr_b)), PAYLOAD);
	exactly(recvfrom(b, buffer, PAYLOAD, 0, (struct sockaddr *)&from, &len), PAYLOAD);
	exactly(sendto(b, buffer, PAYLOAD, 0, (struct sockaddr *)&from, len), PAYLOAD);
	exactly(recvfrom(a, buffer, PAYLOAD, 0, (struct sockaddr *)&from, &len), PAYLOAD);
}

// A round trip from a connected client to a server that is not connected.
static inline __attribute__((always_inline)) void udp_query(void)
{
	struct sockaddr_in from;
	socklen_t len = sizeof(from);

	exactly(send(a, buffer, PAYLOAD, 0), PAYLOAD);
	exactly(recvfrom(b, buffer, PAYLOAD, 0, (struct sockaddr *)&from, &len), PAYLOAD);
	exactly(sendto(b, buffer, PAYLOAD, 0, (struct sockaddr *)&from, len), PAYLOAD);
	exactly(recv(a, buffer, PAYLOAD, 0), PAYLOAD);
}

// A server that never hears the same client twice in a row: what is remembered of the last packet is of no use.
static int clients[CLIENTS];

static void udp_fan_in(void)
{
	static int turn;

	a = clients[turn++ % CLIENTS];
	udp_query();
}

static void tcp_there_and_back(void)
{
	udp_connected();
}

static void tcp_bulk(void)
{
	exactly(send(a, buffer, BULK, 0), BULK);
	exactly(recv(b, buffer, BULK, MSG_WAITALL), BULK);
}

static int listener;
static struct sockaddr_in listener_address;

static void tcp_open_close(void)
{
	struct sockaddr_in to = listener_address;
	int c = must(socket(AF_INET, SOCK_STREAM, 0)), s;

	must(connect(c, (struct sockaddr *)&to, sizeof(to)));
	s = must(accept(listener, NULL, NULL));
	close(c);
	close(s);
}

static void fork_exit(void)
{
	int status;
	pid_t p = must(fork());

	if (p == 0)
		_exit(0);
	must(waitpid(p, &status, 0));
}

static void fork_exec(void)
{
	int status;
	pid_t p = must(fork());

	if (p == 0) {
		execl(self, self, "exit", (char *)NULL);
		die("execl");
	}
	must(waitpid(p, &status, 0));
	if (status != 0)
		die("the executed program failed");
}

static void work_in_turns(int cpu)
{
	shapes_in_turns(cpu);
	take_turns("fork_exit", fork_exit);
	take_turns("fork_execve", fork_exec);
}

static const char *stress_name;

static void stress(int cpu)
{
	stress_in_turns(cpu, stress_name);
}

static void exec_step(int left, const char *all, const char *t0)
{
	char text[16];

	if (left == 0)
		return;
	snprintf(text, sizeof(text), "%d", left - 1);
	execl(self, self, "exec", text, all, t0, (char *)NULL);
	die("execl");
}

// A chain of programs, each of which replaces itself: start of the program and page faults included.
static void measure_exec(void)
{
	enum { CHAIN = 200 };
	char all[16], t0[32];
	int status;
	pid_t p;

	if (!is_selected("execve"))
		return;
	fflush(stdout);
	profile_begin();
	p = must(fork());
	if (p == 0) {
		snprintf(all, sizeof(all), "%d", CHAIN);
		snprintf(t0, sizeof(t0), "%llu", (unsigned long long)__rdtsc());
		exec_step(CHAIN, all, t0);
	}
	must(waitpid(p, &status, 0));
	profile_end();
	if (!WIFEXITED(status) || WEXITSTATUS(status) != 0)
		die("a program of the execve chain failed");
}

// A connected pair of UDP sockets at two ports from `port` on, and of TCP sockets through the port after them.
static void pairs(int port, int udp[2], int tcp[2])
{
	struct sockaddr_in to[3] = { far_address(port), far_address(port + 1), far_address(port + 2) };
	int one = 1, l = far_socket(SOCK_STREAM, port + 2);

	for (int i = 0; i < 2; i++)
		udp[i] = far_socket(SOCK_DGRAM, port + i);
	for (int i = 0; i < 2; i++)
		must(connect(udp[i], (struct sockaddr *)&to[1 - i], sizeof(to[0])));
	must(listen(l, 1));
	tcp[0] = must(socket(AF_INET, SOCK_STREAM, 0));
	must(connect(tcp[0], (struct sockaddr *)&to[2], sizeof(to[2])));
	tcp[1] = must(accept(l, NULL, NULL));
	for (int i = 0; i < 2; i++)
		must(setsockopt(tcp[i], IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one)));
	close(l);
}

// Starts another process, and waits until it is ready. It stays until the machine is switched off.
void start(const char *program, const char *task, const char *argument)
{
	char line[64];
	int ends[2];
	FILE *says;
	pid_t p;

	fflush(stdout);
	must(pipe(ends));
	p = must(fork());
	if (p == 0) {
		must(dup2(ends[1], STDOUT_FILENO));
		close(ends[0]);
		close(ends[1]);
		execl(program, program, task, argument, (char *)NULL);
		die("execl");
	}
	close(ends[1]);
	says = fdopen(ends[0], "r");
	if (!says || !fgets(line, sizeof(line), says) || strcmp(line, "ready\n") != 0)
		die(task);
	fclose(says);
}

// A count of the servers' name space: the number that `format` finds in a line of a file.
static long count(const char *path, const char *format)
{
	char line[512];
	long value = -1;
	FILE *file;

	enter(way.far_net);
	file = fopen(path, "r");
	enter(way.near_net);
	while (file && value < 0 && fgets(line, sizeof(line), file))
		sscanf(line, format, &value);
	if (value < 0)
		die(path);
	fclose(file);
	return value;
}

static long frames(void)
{
	return count("/proc/self/net/dev", " far: %*s %ld");
}

// InDelivers.
static long delivered(void)
{
	return count("/proc/self/net/snmp", "Ip: %*s %*s %*s %*s %*s %*s %*s %*s %ld");
}

// Bulk, with how many frames the receiver's device has taken, and how many packets came up its stack.
static void measure_bulk(const char *what)
{
	long before[] = { frames(), delivered() };

	measure(what, 50, BULK / 1024, tcp_bulk);
	if (frames() > before[0])
		printf("fact %s%s %ld frames came up as %ld\n", way.prefix, what, frames() - before[0], delivered() - before[1]);
}

static void offload(int s, const char *device, int which, int on)
{
	struct ethtool_value value = { which, on };
	struct ifreq r = { .ifr_data = (void *)&value };

	strcpy(r.ifr_name, device);
	must(ioctl(s, SIOCETHTOOL, &r));
}

// Has the sender cut its data into segments, and the receiver merge them (GRO). Otherwise they cross uncut (TSO).
static void cut_and_merge(int on)
{
	offload(a, "near", ETHTOOL_STSO, !on);
	offload(b, "far", ETHTOOL_SGRO, on);
}

// Opens the listener, which clients reach at `host`, and a connection between a and b.
static void tcp_connect(in_addr_t host)
{
	int one = 1;

	listener = far_socket(SOCK_STREAM, PORT_TCP);
	must(listen(listener, 16));
	listener_address = address(host, PORT_TCP);
	a = must(socket(AF_INET, SOCK_STREAM, 0));
	must(connect(a, (struct sockaddr *)&listener_address, sizeof(listener_address)));
	b = must(accept(listener, NULL, NULL));
	must(setsockopt(a, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one)));
	must(setsockopt(b, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one)));
}

// Round trips and connections through NAT or a tunnel. Clients reach the servers at `host`.
static void measure_path(const char *prefix, const char *host, int batch)
{
	socklen_t len = sizeof(addr_a);

	way.prefix = prefix;
	b = far_socket(SOCK_DGRAM, PORT_B);
	addr_b = address(inet_network(host), PORT_B);
	a = must(socket(AF_INET, SOCK_DGRAM, 0));
	must(connect(a, (struct sockaddr *)&addr_b, sizeof(addr_b)));
	// Only a datagram shows the client's translated address.
	exactly(send(a, buffer, PAYLOAD, 0), PAYLOAD);
	exactly(recvfrom(b, buffer, PAYLOAD, 0, (struct sockaddr *)&addr_a, &len), PAYLOAD);
	must(connect(b, (struct sockaddr *)&addr_a, len));
	measure("udp_conn", batch, 1, udp_connected);
	close(a);
	close(b);

	tcp_connect(inet_network(host));
	measure("tcp_pp", batch, 1, tcp_there_and_back);
	close(a);
	close(b);
	measure("tcp_crc", batch / 2, 1, tcp_open_close);
	close(listener);
}

// Each batch lasts for several starts of a pod, so that the median includes them.
static void measure_pods(void)
{
	way.far = inet_network("10.9.0.2");
	way.near_net = must(open("/proc/self/ns/net", O_RDONLY));
	way.far_net = must(open(FAR, O_RDONLY));
	measure_path("pod_", "10.9.0.2", 3000);
}

static struct sockaddr_in6 server6;

// A socket of the server at `server6`, which now has this port.
static int bound6(int type, int port)
{
	int one = 1, s = must(socket(AF_INET6, type, 0));

	server6.sin6_port = htons(port);
	must(setsockopt(s, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)));
	must(bind(s, (struct sockaddr *)&server6, sizeof(server6)));
	return s;
}

static int connected6(int type)
{
	int s = must(socket(AF_INET6, type, 0));

	must(connect(s, (struct sockaddr *)&server6, sizeof(server6)));
	return s;
}

static void tcp6_open_close(void)
{
	int c = connected6(SOCK_STREAM), s = must(accept(listener, NULL, NULL));

	close(c);
	close(s);
}

// The operations of measure_path and bulk, through the tunnel over both address families.
static void measure_tunnel(void)
{
	struct sockaddr_in6 client;
	socklen_t len = sizeof(client);
	int one = 1;

	// WireGuard's threads would preempt an ordinary process at times that differ between builds.
	must(sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){ .sched_priority = 1 }));
	measure_path("wg_", "10.9.0.2", 200);
	tcp_connect(way.far);
	measure("tcp_bulk_kib", 20, BULK / 1024, tcp_bulk);
	close(a);
	close(b);
	close(listener);

	way.prefix = "wg6_";
	server6.sin6_family = AF_INET6;
	exactly(inet_pton(AF_INET6, "fd09::2", &server6.sin6_addr), 1);
	b = bound6(SOCK_DGRAM, PORT_B);
	a = connected6(SOCK_DGRAM);
	must(getsockname(a, (struct sockaddr *)&client, &len));
	must(connect(b, (struct sockaddr *)&client, len));
	measure("udp_conn", 200, 1, udp_connected);
	close(a);
	close(b);

	listener = bound6(SOCK_STREAM, PORT_TCP);
	must(listen(listener, 16));
	a = connected6(SOCK_STREAM);
	b = must(accept(listener, NULL, NULL));
	must(setsockopt(a, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one)));
	must(setsockopt(b, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one)));
	measure("tcp_pp", 200, 1, tcp_there_and_back);
	measure("tcp_bulk_kib", 20, BULK / 1024, tcp_bulk);
	close(a);
	close(b);
	measure("tcp_crc", 100, 1, tcp6_open_close);
	close(listener);
}

static void measure_paths(const char *path)
{
	way.far = inet_network("10.9.0.2");
	if (strcmp(path, "wireguard") == 0) {
		measure_tunnel();
		return;
	}
	way.near_net = must(open("/proc/self/ns/net", O_RDONLY));
	way.far_net = must(open(FAR, O_RDONLY));
	measure_path("service_", "10.96.0.1", 200);
	way.near_net = must(open(CONTAINER, O_RDONLY));
	measure_path("masq_", "10.9.0.2", 200);
}

// Clients and servers are now in the namespaces OUTSIDE, the servers at this address.
static void go_outside(const char *server)
{
	way.far = inet_network(server);
	way.near_net = must(open(OUTSIDE "1", O_RDONLY));
	way.far_net = must(open(OUTSIDE "2", O_RDONLY));
}

static void measure_outside(const char *name)
{
	go_outside("192.0.2.2");
	b = far_socket(SOCK_DGRAM, PORT_B);
	addr_b = far_address(PORT_B);
	a = must(socket(AF_INET, SOCK_DGRAM, 0));
	must(connect(a, (struct sockaddr *)&addr_b, sizeof(addr_b)));
	measure(name, 400, 1, udp_query);
}

static void udp_to_host(void)
{
	exactly(sendto(a, buffer, PAYLOAD, 0, (struct sockaddr *)&addr_b, sizeof(addr_b)), PAYLOAD);
	exactly(recv(b, buffer, PAYLOAD, 0), PAYLOAD);
}

static void udp_from_new_socket(void)
{
	a = must(socket(AF_INET, SOCK_DGRAM, 0));
	must(connect(a, (struct sockaddr *)&addr_b, sizeof(addr_b)));
	udp_query();
	close(a);
}

// Flows to a server outside, which a rule allows by its address or by its name.
static void measure_host(void)
{
	go_outside("192.0.2.2");
	measure_path("host_", "192.0.2.2", 200);
	b = far_socket(SOCK_DGRAM, PORT_B);
	measure("udp_stub", 200, 1, udp_from_new_socket);
	a = must(socket(AF_INET, SOCK_DGRAM, 0));
	measure("udp_unconn", 200, 1, udp_to_host);
}

// Each batch spans several timer ticks, at which the kernel frees sockets.
static void measure_new_outside(const char *prefix, const char *server)
{
	go_outside(server);
	way.prefix = prefix;
	tcp_connect(way.far);
	close(a);
	close(b);
	measure("tcp_crc", 200, 1, tcp_open_close);
	b = far_socket(SOCK_DGRAM, PORT_B);
	addr_b = far_address(PORT_B);
	measure("udp_stub", 400, 1, udp_from_new_socket);
}

static int reach_outside(const char *from, const char *to)
{
	struct pollfd server = { .events = POLLIN };

	go_outside(to);
	server.fd = far_socket(SOCK_DGRAM, PORT_B);
	addr_b = far_address(PORT_B);
	a = bound_at(SOCK_DGRAM, address(inet_network(from), 0));
	if (sendto(a, buffer, PAYLOAD, 0, (struct sockaddr *)&addr_b, sizeof(addr_b)) < 0 && errno != EACCES)
		die("sendto");
	return must(poll(&server, 1, 2000)) ? 0 : 3;
}

static void measure_network(void)
{
	int first;

	addr_a = address(way.near, PORT_A);
	a = first = bound_at(SOCK_DGRAM, addr_a);
	b = far_socket(SOCK_DGRAM, PORT_B);
	addr_b = far_address(PORT_B);
	measure("udp_unconn", 1000, 1, udp_unconnected);
	for (int i = 0; i < CLIENTS; i++) {
		clients[i] = must(socket(AF_INET, SOCK_DGRAM, 0));
		must(connect(clients[i], (struct sockaddr *)&addr_b, sizeof(addr_b)));
	}
	measure("udp_fan_in", 1000, 1, udp_fan_in);
	for (int i = 0; i < CLIENTS; i++)
		close(clients[i]);
	a = first;
	must(connect(a, (struct sockaddr *)&addr_b, sizeof(addr_b)));
	must(connect(b, (struct sockaddr *)&addr_a, sizeof(addr_a)));
	measure("udp_conn", 1000, 1, udp_connected);
	close(a);
	close(b);

	tcp_connect(way.far);
	measure("tcp_pp", 1000, 1, tcp_there_and_back);
	if (way.far_net < 0) {
		measure("tcp_bulk_kib", 200, BULK / 1024, tcp_bulk);
	} else {
		measure_bulk("tcp_bulk_kib");
		cut_and_merge(1);
		measure_bulk("tcp_gro_kib");
		cut_and_merge(0);
	}
	close(a);
	close(b);
	measure("tcp_crc", 100, 1, tcp_open_close);
	close(listener);
}

static void measure_all(void)
{
	int old_udp[2], old_tcp[2];
	const char *sockets = getenv("dsi_bench_sockets"), *path = getenv("dsi_bench_path");

	check_clock();
	if (path) {
		measure_paths(path);
		return;
	}
	if (sockets) {
		pairs(PORT_OLD, old_udp, old_tcp);
		start(self, "hold", sockets);
		printf("fact sockets %s of another process, connected\n", sockets);
		a = old_udp[0];
		b = old_udp[1];
		measure("udp_old", 1000, 1, udp_connected);
		a = old_tcp[0];
		b = old_tcp[1];
		measure("tcp_old", 1000, 1, tcp_there_and_back);
	}

	measure_network();
	measure("fork_exit", 200, 1, fork_exit);
	measure_exec();

	if (!getenv("dsi_bench_veth"))
		return;
	if (selects("veth_", false)) {
		way = (struct way){ "veth_", inet_network("10.9.0.1"), inet_network("10.9.0.2"),
				    must(open("/proc/self/ns/net", O_RDONLY)), must(open(FAR, O_RDONLY)) };
		measure_network();
		way.prefix = "";
	}
	measure_shapes();
}

int main(int argc, char **argv)
{
	self = argv[0];
	only = getenv("dsi_bench_only");
	if (argc == 5 && strcmp(argv[1], "exec") == 0) {
		int left = atoi(argv[2]);

		exec_step(left, argv[3], argv[4]);
		double each = (double)(__rdtsc() - strtoull(argv[4], NULL, 10)) / atoi(argv[3]);

		printf("op execve %.1f %.1f %.1f %s\n", each, each, each, argv[3]);
		return 0;
	}
	if (argc == 2 && strcmp(argv[1], "exit") == 0)
		return 0;
	if (argc == 2 && strcmp(argv[1], "profile_begin") == 0) {
		profile_begin();
		return 0;
	}
	if (argc == 2 && strcmp(argv[1], "profile_end") == 0) {
		profile_end();
		return 0;
	}
	setvbuf(stdout, NULL, _IOFBF, 4096);
	if (argc == 2 && strcmp(argv[1], "files") == 0) {
		check_clock();
		measure_files();
		measure_exec();
		return 0;
	}
	if (argc == 2 && strcmp(argv[1], "paced_opens") == 0) {
		measure_paced_opens();
		return 0;
	}
	if (argc == 4 && strcmp(argv[1], "open") == 0)
		return try_open(argv[2], argv[3]);
	loopback_up();
	if (argc == 2 && strcmp(argv[1], "loopback") == 0)
		return 0;
	if (argc == 2 && strcmp(argv[1], "measure") == 0) {
		measure_all();
		return 0;
	}
	if (argc == 2 && strcmp(argv[1], "accounts") == 0) {
		check_clock();
		measure_accounts();
		return 0;
	}
	if (argc == 2 && strcmp(argv[1], "sctp") == 0) {
		measure_sctp();
		return 0;
	}
	if (argc == 2 && strstr(argv[1], "udp_outside")) {
		measure_outside(argv[1]);
		return 0;
	}
	if (argc == 2 && strcmp(argv[1], "host") == 0) {
		measure_host();
		return 0;
	}
	if (argc == 2 && strcmp(argv[1], "beside_host") == 0) {
		measure_path("beside_", "127.0.0.1", 200);
		return 0;
	}
	if (argc == 4 && strcmp(argv[1], "new_outside") == 0) {
		measure_new_outside(argv[2], argv[3]);
		return 0;
	}
	if (argc == 4 && strcmp(argv[1], "reach_outside") == 0)
		return reach_outside(argv[2], argv[3]);
	if (argc == 2 && strcmp(argv[1], "pods") == 0) {
		measure_pods();
		return 0;
	}
	if (argc == 2 && strcmp(argv[1], "turns") == 0) {
		on_each_cpu(work_in_turns);
		return 0;
	}
	if (argc == 3 && strcmp(argv[1], "stress") == 0) {
		stress_name = argv[2];
		on_each_cpu(stress);
		return 0;
	}
	if (argc == 5 && strcmp(argv[1], "reach") == 0)
		return reach(atoi(argv[2]), argv[3], atoi(argv[4]));
	if (argc == 3 && strcmp(argv[1], "echo") == 0)
		echo(atoi(argv[2]));
	if (argc == 3 && strcmp(argv[1], "serve") == 0)
		serve(argv[2]);
	if (argc == 3 && strcmp(argv[1], "hold") == 0)
		hold(atoi(argv[2]));
	if (argc == 3 && strcmp(argv[1], "hold_udp") == 0)
		hold_udp(atoi(argv[2]));
	if (argc == 3 && strcmp(argv[1], "hold_unused") == 0)
		hold_unused(atoi(argv[2]));
	if (argc == 3 && strcmp(argv[1], "hold_processes") == 0)
		hold_processes(atoi(argv[2]));
	fprintf(stderr, "usage: workload measure | sctp | udp_outside | host | beside_host | new_outside PREFIX SERVER | reach_outside FROM TO | pods | turns | stress NAME | files | accounts | paced_opens | open FILE ACCESS | echo PORT | serve KIND | hold N | hold_udp N | hold_unused N | hold_processes N | reach PORT FROM USER\n");
	return 2;
}
