<?xml version="1.0" encoding="UTF-8"?>
<!-- The policy of the suite zones: 10 and 20 keep to themselves, 40 may send to 10 but only from munster. -->
<DSP xmlns="urn:dsi:dsp:1" version_label="zones" mode="enforcing" default="deny" unload="permit" encryption="optional" files="open">
  <contexts>
    <context ScID="10" name="ten"/>
    <context ScID="20" name="twenty"/>
    <context ScID="40" name="forty"/>
  </contexts>
  <nodes>
    <node SnID="1" name="munster"/>
    <node SnID="2" name="colby"/>
  </nodes>
  <rules>
    <transition><parent_ScID>default</parent_ScID><binary_ScID>10</binary_ScID><new_ScID>10</new_ScID></transition>
    <transition><parent_ScID>default</parent_ScID><binary_ScID>20</binary_ScID><new_ScID>20</new_ScID></transition>
    <transition><parent_ScID>default</parent_ScID><binary_ScID>40</binary_ScID><new_ScID>40</new_ScID></transition>
    <socket_permission><source_ScID>10</source_ScID><target_ScID>10</target_ScID><grant>create bind connect listen accept send receive</grant></socket_permission>
    <socket_permission><source_ScID>20</source_ScID><target_ScID>20</target_ScID><grant>create bind connect listen accept send receive</grant></socket_permission>
    <socket_permission><source_ScID>40</source_ScID><target_ScID>40</target_ScID><grant>create bind connect listen accept send receive</grant></socket_permission>
    <network_permission><source_ScID>10</source_ScID><target_ScID>10</target_ScID><grant>send receive connect</grant></network_permission>
    <network_permission><source_ScID>20</source_ScID><target_ScID>20</target_ScID><grant>send receive connect</grant></network_permission>
    <network_permission id="forty-to-ten"><source_ScID>40</source_ScID><target_ScID>10</target_ScID><grant>send receive</grant></network_permission>
    <hosting><SnID>munster</SnID><ScID>forty</ScID></hosting>
    <network_permission><source_ScID>default</source_ScID><target_ScID>default</target_ScID><grant>send receive connect</grant></network_permission>
    <network_permission><source_ScID>default</source_ScID><target_ScID>outside</target_ScID><grant>send receive connect</grant></network_permission>
    <network_permission><source_ScID>outside</source_ScID><target_ScID>default</target_ScID><grant>send connect</grant></network_permission>
    <!-- What starts the programs may end them. -->
    <process_permission><source_ScID>default</source_ScID><target_ScID>10</target_ScID><grant>signal</grant></process_permission>
    <process_permission><source_ScID>default</source_ScID><target_ScID>20</target_ScID><grant>signal</grant></process_permission>
    <process_permission><source_ScID>default</source_ScID><target_ScID>40</target_ScID><grant>signal</grant></process_permission>
  </rules>
</DSP>
