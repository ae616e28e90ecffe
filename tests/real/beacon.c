/* A scheduler that says twenty times a second that it runs. It needs no disk for that. */
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

int main(int count, char **words) {
    if (count != 3) return fputs("usage: beacon IP PORT\n", stderr), 2;
    struct sockaddr_in judge = {.sin_family = AF_INET, .sin_port = htons(atoi(words[2]))};
    inet_pton(AF_INET, words[1], &judge.sin_addr);
    struct timespec start;
    clock_gettime(CLOCK_REALTIME, &start);
    char host[65], run[128];
    gethostname(host, sizeof host);
    int length = snprintf(run, sizeof run, "%s %ld.%09ld", host, start.tv_sec, start.tv_nsec);
    int out = socket(AF_INET, SOCK_DGRAM, 0);
    for (;;) {
        sendto(out, run, length, MSG_DONTWAIT, (struct sockaddr *)&judge, sizeof judge);
        usleep(50000);
    }
}
