<?xml version="1.0" encoding="UTF-8"?>
<!--
  The rules of two-operators.xml in permissive mode: denials are logged in the audit, but not enforced.
-->
<DSP xmlns="urn:dsi:dsp:1" version_label="two operators, permissive" mode="permissive" default="deny">
  <contexts>
    <context ScID="10" name="phonemania"/>
    <context ScID="20" name="ringbell"/>
    <context ScID="30" name="maintenance"/>
  </contexts>

  <rules>
    <!-- The article's twelve rules. Each operator's entry point and back end have ports of their own. -->
    <socket_label id="PhoneManiaEP"><protocol>udp</protocol><port>8800</port><new_ScID>10</new_ScID></socket_label>
    <socket_label id="PhoneManiaBE"><protocol>udp</protocol><port>8801</port><new_ScID>10</new_ScID></socket_label>
    <socket_label id="RingBellEP"><protocol>udp</protocol><port>9000</port><new_ScID>20</new_ScID></socket_label>
    <socket_label id="RingBellBE"><protocol>udp</protocol><port>9001</port><new_ScID>20</new_ScID></socket_label>

    <!-- An operator's processes may use its own sockets, but not the other operator's. -->
    <socket_permission><source_ScID>10</source_ScID><target_ScID>10</target_ScID><grant>create bind connect send receive</grant></socket_permission>
    <socket_permission><source_ScID>20</source_ScID><target_ScID>20</target_ScID><grant>create bind connect send receive</grant></socket_permission>
    <socket_permission><source_ScID>10</source_ScID><target_ScID>20</target_ScID></socket_permission>
    <socket_permission><source_ScID>20</source_ScID><target_ScID>10</target_ScID></socket_permission>

    <!-- An operator's processes may reach each other on any node. -->
    <network_permission><source_ScID>10</source_ScID><target_ScID>10</target_ScID><grant>send receive</grant></network_permission>
    <network_permission><source_ScID>20</source_ScID><target_ScID>20</target_ScID><grant>send receive</grant></network_permission>

    <!-- An operator's binary that a shell (ScID 2) starts runs in that operator's zone. -->
    <transition><parent_ScID> 2 </parent_ScID><binary_ScID>10</binary_ScID><new_ScID>10</new_ScID></transition>
    <transition><parent_ScID> 2 </parent_ScID><binary_ScID>20</binary_ScID><new_ScID>20</new_ScID></transition>

    <!-- TelecomClient, an unlabelled program, sends requests to both entry points and gets their replies. -->
    <network_permission id="client-phonemania"><source_ScID>2</source_ScID><target_ScID>10</target_ScID><grant>send receive</grant></network_permission>
    <network_permission id="client-ringbell"><source_ScID>2</source_ScID><target_ScID>20</target_ScID><grant>send receive</grant></network_permission>

    <!-- Maintenance reaches both operators, and gets their replies. -->
    <transition><parent_ScID> 2 </parent_ScID><binary_ScID>30</binary_ScID><new_ScID>30</new_ScID></transition>
    <socket_permission><source_ScID>30</source_ScID><target_ScID>30</target_ScID><grant>create bind connect send receive</grant></socket_permission>
    <network_permission id="maintenance-phonemania"><source_ScID>30</source_ScID><target_ScID>10</target_ScID><grant>send receive</grant></network_permission>
    <network_permission id="maintenance-ringbell"><source_ScID>30</source_ScID><target_ScID>20</target_ScID><grant>send receive</grant></network_permission>

    <!-- A shell may stop the processes that it started. -->
    <process_permission><source_ScID>default</source_ScID><target_ScID>10</target_ScID><grant>signal</grant></process_permission>
    <process_permission><source_ScID>default</source_ScID><target_ScID>20</target_ScID><grant>signal</grant></process_permission>
    <process_permission><source_ScID>default</source_ScID><target_ScID>30</target_ScID><grant>signal</grant></process_permission>

    <!-- The rest of the system: between the nodes, and with peers outside (sshd, name servers, package mirrors). -->
    <network_permission><source_ScID>default</source_ScID><target_ScID>default</target_ScID><grant>send receive connect</grant></network_permission>
    <network_permission><source_ScID>default</source_ScID><target_ScID>outside</target_ScID><grant>send receive connect</grant></network_permission>
    <network_permission><source_ScID>outside</source_ScID><target_ScID>default</target_ScID><grant>send connect</grant></network_permission>
  </rules>
</DSP>
