<?xml version="1.0" encoding="UTF-8"?>
<!-- SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0 -->
<!--
  Two operators run the same program, /usr/bin/postgres: as postgres@phonemania.service and postgres@ringbell.service.
  It has one label, and each instance gets the zone of its unit. Starting it by hand or from another unit is
  denied, because every transition has a condition. One user makes dumps, within one slice.
-->
<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <contexts>
    <context ScID="10" name="phonemania"/>
    <context ScID="20" name="ringbell"/>
    <context ScID="30" name="dumps"/>
    <context ScID="100" name="postgres"/>
    <group name="operators">phonemania ringbell</group>
  </contexts>
  <rules>
    <transition id="phonemania-job" unit="postgres@phonemania.service">
      <parent_ScID>default</parent_ScID><binary_ScID>postgres</binary_ScID><new_ScID>phonemania</new_ScID></transition>
    <transition id="ringbell-job" unit="postgres@ringbell.service">
      <parent_ScID>default</parent_ScID><binary_ScID>postgres</binary_ScID><new_ScID>ringbell</new_ScID></transition>
    <transition id="dump-job" cgroup="/dumps.slice" user="900">
      <parent_ScID>default</parent_ScID><binary_ScID>postgres</binary_ScID><new_ScID>dumps</new_ScID></transition>

    <!-- A server that re-executes itself stays in its zone. -->
    <transition><parent_ScID>phonemania</parent_ScID><binary_ScID>postgres</binary_ScID><new_ScID>phonemania</new_ScID></transition>
    <transition><parent_ScID>ringbell</parent_ScID><binary_ScID>postgres</binary_ScID><new_ScID>ringbell</new_ScID></transition>

    <socket_label><protocol>tcp</protocol><port>5432</port><new_ScID>phonemania</new_ScID></socket_label>
    <socket_label><protocol>tcp</protocol><port>5433</port><new_ScID>ringbell</new_ScID></socket_label>
    <socket_permission><source_ScID>phonemania</source_ScID><target_ScID>phonemania</target_ScID>
      <grant>create bind connect listen accept send receive</grant></socket_permission>
    <socket_permission><source_ScID>ringbell</source_ScID><target_ScID>ringbell</target_ScID>
      <grant>create bind connect listen accept send receive</grant></socket_permission>
    <socket_permission><source_ScID>dumps</source_ScID><target_ScID>dumps</target_ScID>
      <grant>create connect send receive</grant></socket_permission>
    <network_permission><source_ScID>phonemania</source_ScID><target_ScID>phonemania</target_ScID><grant>connect</grant></network_permission>
    <network_permission><source_ScID>ringbell</source_ScID><target_ScID>ringbell</target_ScID><grant>connect</grant></network_permission>
    <network_permission><source_ScID>dumps</source_ScID><target_ScID>operators</target_ScID><grant>connect</grant></network_permission>
    <network_permission><source_ScID>default</source_ScID><target_ScID>default</target_ScID><grant>send receive connect</grant></network_permission>

    <process_permission><source_ScID>default</source_ScID><target_ScID>operators</target_ScID><grant>signal</grant></process_permission>
    <process_permission><source_ScID>default</source_ScID><target_ScID>dumps</target_ScID><grant>signal</grant></process_permission>
    <!-- The journal, and readiness notification. Never grant unix_connect: a root process that may connect to systemd
         can make it start any program in any unit. -->
    <process_permission id="journal"><source_ScID>operators</source_ScID><target_ScID>default</target_ScID><grant>unix_send</grant></process_permission>
    <process_permission><source_ScID>dumps</source_ScID><target_ScID>default</target_ScID><grant>unix_send</grant></process_permission>
  </rules>
</DSP>
