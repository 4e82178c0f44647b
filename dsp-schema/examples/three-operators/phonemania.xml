<?xml version="1.0" encoding="UTF-8"?>
<!-- PhoneMania's part: a public front end, and a back end that only the front end reaches. -->
<part xmlns="urn:dsi:dsp:1">
  <contexts>
    <context ScID="100" name="phonemania"/>
    <context ScID="101" name="phonemania-db"/>
    <group name="phonemania-all">phonemania phonemania-db</group>
  </contexts>
  <rules>
    <socket_permission><source_ScID>phonemania-all</source_ScID><target_ScID>phonemania-all</target_ScID>
      <grant>create bind connect listen accept send receive</grant></socket_permission>
    <transition><parent_ScID>phonemania</parent_ScID><binary_ScID>phonemania-db</binary_ScID>
      <new_ScID>phonemania-db</new_ScID></transition>
    <network_permission id="store"><source_ScID>phonemania</source_ScID><target_ScID>phonemania-db</target_ScID>
      <grant>connect</grant></network_permission>
    <network_permission id="customers"><source_ScID>outside</source_ScID><target_ScID>phonemania</target_ScID>
      <target_SnID>edge</target_SnID><port>5060</port><grant>connect send receive</grant></network_permission>
    <!-- Calls to RingBell's customers: ringbell.xml has the matching grant. -->
    <network_permission id="peering"><source_ScID>phonemania</source_ScID><target_ScID>ringbell</target_ScID>
      <grant>send receive</grant></network_permission>
  </rules>
</part>
