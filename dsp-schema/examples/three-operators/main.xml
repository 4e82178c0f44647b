<?xml version="1.0" encoding="UTF-8"?>
<!-- Three operators on 100 nodes. This file delegates zones to them and grants what the cluster provides to each.
     Each operator writes the rules for their own zones in a separate file. -->
<DSP xmlns="urn:dsi:dsp:1" version_label="three operators" mode="enforcing" default="deny" refusal="reject">
  <includes>
    <include href="phonemania.xml" contexts="100-199" name="phonemania-range" reach="outside"/>
    <include href="ringbell.xml" contexts="200-299" name="ringbell-range" reach="outside names"/>
    <include href="tenderly.xml" contexts="300-399" name="tenderly-range"/>
  </includes>
  <contexts>
    <context ScID="10" name="names"/>
    <group name="operators">phonemania-all ringbell-all tenderly-all</group>
  </contexts>
  <nodes>
    <group name="cluster">1-100</group>
    <group name="edge">1-10</group>
    <group name="phonemania-nodes">edge 11-40</group>
    <group name="ringbell-nodes">edge 41-70</group>
    <group name="tenderly-nodes">71-100</group>
  </nodes>
  <rules>
    <!-- Which nodes may host each operator's zones, whatever the operator names them. -->
    <hosting><SnID>phonemania-nodes</SnID><ScID>phonemania-range</ScID></hosting>
    <hosting><SnID>ringbell-nodes</SnID><ScID>ringbell-range</ScID></hosting>
    <hosting><SnID>tenderly-nodes</SnID><ScID>tenderly-range</ScID></hosting>
    <hosting><SnID>cluster</SnID><ScID>names</ScID></hosting>
    <!-- Administrators start the operators' programs, and may stop them. -->
    <transition id="start-phonemania"><parent_ScID>default</parent_ScID><binary_ScID>phonemania-all</binary_ScID>
      <new_ScID>phonemania</new_ScID></transition>
    <transition id="start-ringbell"><parent_ScID>default</parent_ScID><binary_ScID>ringbell-all</binary_ScID>
      <new_ScID>ringbell</new_ScID></transition>
    <transition id="start-tenderly"><parent_ScID>default</parent_ScID><binary_ScID>tenderly-all</binary_ScID>
      <new_ScID>tenderly</new_ScID></transition>
    <transition id="start-names"><parent_ScID>default</parent_ScID><binary_ScID>names</binary_ScID>
      <new_ScID>names</new_ScID></transition>
    <process_permission><source_ScID>default</source_ScID><target_ScID>operators</target_ScID>
      <grant>signal</grant></process_permission>
    <!-- Every operator may query the cluster's name server. -->
    <socket_label><protocol>udp</protocol><port>53</port><new_ScID>names</new_ScID></socket_label>
    <socket_permission><source_ScID>names</source_ScID><target_ScID>names</target_ScID>
      <grant>create bind send receive</grant></socket_permission>
    <network_permission id="ask-names"><source_ScID>operators</source_ScID><target_ScID>names</target_ScID>
      <grant>send receive</grant></network_permission>
    <!-- Administrators log in on every node. -->
    <network_permission id="administrators"><source_ScID>outside</source_ScID><target_ScID>default</target_ScID>
      <port>22</port><grant>connect</grant></network_permission>
  </rules>
</DSP>
